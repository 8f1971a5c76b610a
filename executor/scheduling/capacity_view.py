"""The scheduler's side of admission control (`Executor.capacity`), for callers that keep the backlog themselves.

It provides the snapshots and profiles from which `Capacity` is computed, and passes the caller's backlog to the pools
so that they can grow. It also returns *surplus* tasks: those that were admitted but cannot start soon after all.

`profile` may be called from any thread. It only looks up single values that change slowly, and changes nothing. All
counts of tasks come from a snapshot, which the owner thread takes.

Terms: a *runner* is a worker process or a remote worker, and a *pool* is a group of runners with the same code and
type. A *lane* is a class of tasks (CPU or I/O, short or long), which `Labels` learns for each handler and *kind* (an
optional subset of a handler's tasks). `Work` is such a `(handler, kind)` pair. A queue's *room*, or *budget*, is the
number of tasks that `Capacity` would admit for it. The *owner thread* is the executor's main loop.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Hashable, Mapping

from quorate.executor.capacity.admission import Capacity
from quorate.executor.capacity.demand import MEAN_UNKNOWN_S
from quorate.executor.capacity.snapshot import HORIZON_S, PoolState, Profile, Snapshot, Work
from quorate.executor.handlers.declaration import Handler
from quorate.executor.labels.labels import Labels
from quorate.executor.lanes.handler_queue import UNLIMITED, HandlerQueue
from quorate.executor.lanes.handler_use import BURST_S
from quorate.executor.pools.pool import SLOTS_PER_PROBE, OutsideBacklog, Pool
from quorate.executor.pools.runner_load import RunnerState
from quorate.executor.scheduling.backlog import Backlog
from quorate.executor.task import Form, Lane, Task

SURPLUS_S = 0.25  # a queue that exceeds its budget for this long gives tasks back
SURPLUS_FACTOR = 2  # the budget of short tasks is an estimate, so they may exceed it by this factor
FAILED_STARTS_MAX = 3  # in a row; after that, a pool without a ready runner has no room
TOKEN_WAIT_S_MIN = 0.005


class CapacityView:
    """Describes the scheduler to callers that keep the backlog outside the executor.

    Attributes:
        expected: Number of tasks that wait outside the executor.
        revision: Incremented by the scheduler whenever handlers, labels or limits change.
    """

    def __init__(self, labels: Labels, handlers: Mapping[str, Handler], backlog: Backlog) -> None:
        self.expected: Mapping[Work, int] = {}
        self.revision = 0
        self._labels, self._handlers, self._backlog = labels, handlers, backlog
        self._surplus_since_s: dict[HandlerQueue, float] = {}

    def profile(self, handler: str, kind: str) -> Profile:
        """Return how tasks of this handler and kind are scheduled."""
        labels, backlog, limits = self._labels, self._backlog, self._backlog.limits
        kind = labels.queue_kind(handler, kind)
        work = handler, kind
        declared = self._handlers.get(handler)
        queue, pool = backlog.locate(handler, kind)
        if declared is not None and pool is None:
            pool = backlog.pools.get((declared.source, labels.form(handler, kind)))
        if declared is None or pool is None:
            return Profile(work, None, Lane.CPU_SHORT, is_blocked=True)
        lane = labels.lane(handler, kind) if queue is None else queue.lane
        # Collect each concurrency limit that applies, with the key under which `Snapshot.loads` counts toward it.
        bounds: list[tuple[Hashable, int]] = []
        if declared.max_running is not None:
            bounds.append((handler, declared.max_running))
        if limits.handlers and handler in limits.handlers:
            bounds.append((handler, limits.handlers[handler]))
        if limits.lanes and lane in limits.lanes:
            bounds.append(((lane,), limits.lanes[lane]))
        if queue is not None and queue.limit != UNLIMITED and pool.form is not Form.PROCESS:
            bounds.append((work, queue.limit))  # the adaptive limit of I/O tasks
        rate = backlog.rates.get(handler)
        batch = declared.batch
        return Profile(
            work,
            pool,
            lane,
            mean_s=labels.mean_s(handler, kind),
            is_unknown=backlog.is_unknown(handler, kind, lane) if queue is None else queue.is_unknown,
            limits=bounds,
            burst=None if rate is None else max(1, int(rate * BURST_S)),
            is_blocked=handler in limits.paused_handlers or lane in limits.paused_lanes or not pool.slots,
            batch_size=0 if batch is None else batch.size,
        )

    def snapshot(self, *, is_accepting: bool) -> Snapshot:
        """Return the current state. The cost grows only with the handlers that have tasks or a rate limit."""
        backlog = self._backlog
        pools: dict[Hashable, PoolState] = {
            pool: _pool_state(pool) for pool in backlog.pools.values() if pool.is_wanted or pool.runners
        }
        queued: list[tuple[Work, int]] = []
        isolated: list[Work] = []
        gathering: dict[Work, int] = {}
        for queue in backlog.waiting():
            work = queue.handler, queue.kind
            if queue.alone:  # tasks that run in isolation, because they may have crashed a worker
                isolated.append(work)
            elif queue.batching is None:
                queued.append((work, queue.queued))
            elif queue.is_gathering:  # a batch handler's tasks that wait for their batch to fill
                gathering[work] = queue.queued
            else:
                # Round up to whole batches. A queue that is topped up without a free slot would never run empty.
                padding = -queue.queued % queue.batching.size
                queued.append((work, queue.queued + padding))
        tokens = {}  # how many starts each rate limit allows within the next `HORIZON_S`
        for name, rate in backlog.rates.items():
            if (use := backlog.uses.get(name)) is not None:
                tokens[name] = int(use.tokens + rate * HORIZON_S)
        return Snapshot(pools, backlog.loads.copy(), queued, isolated, tokens, is_accepting, self.revision, gathering)

    def token_wait_s(self) -> float:
        """Return the time until a rate limit next allows a task to be admitted or started."""
        wait_s = math.inf
        for name, rate in self._backlog.rates.items():
            use = self._backlog.uses.get(name)
            if use is not None and use.is_refilling:
                token_s = (1 - use.tokens % 1) / rate  # time until the next whole token
                # A task is admitted `HORIZON_S` before its token arrives. If that moment has passed, wait for the
                # token.
                wait_s = min(wait_s, token_s - HORIZON_S if token_s > HORIZON_S else token_s)
        return max(wait_s, TOKEN_WAIT_S_MIN)

    def update_outside_backlogs(self) -> None:
        """Record in each pool how many tasks outside the executor are waiting for its slots."""
        backlog = self._backlog
        for each in backlog.pools.values():
            each.outside.clear()
        for (handler, kind), count in self.expected.items():
            queue, pool = backlog.locate(handler, self._labels.queue_kind(handler, kind))
            if queue is None or pool is None:
                continue
            use = backlog.uses[handler]
            tokens = UNLIMITED if use.rate is None else int(use.tokens)
            runnable = min(count, use.free(queue), backlog.lane_free(queue.lane), tokens)
            if runnable > 0:
                outside = pool.outside.setdefault(queue.lane, OutsideBacklog())
                outside.runnable += runnable
                outside.work_s += count * (self._labels.mean_s(handler, kind) or MEAN_UNKNOWN_S)

    def take_surplus(self, now: float, checks: Collection[str]) -> list[Task]:
        """Withdraw tasks from queues that have exceeded their budget for `SURPLUS_S`. The oldest tasks stay.

        `checks` names the handlers that only verify a task's effect. Their queues are never trimmed.
        """
        before, self._surplus_since_s = self._surplus_since_s, {}
        queues = [queue for queue in self._backlog.waiting() if queue.handler not in checks and not queue.is_gathering]
        if not queues:
            return []
        capacity = Capacity(self._budget_snapshot(), self.profile)
        surplus: list[Task] = []
        for queue in queues:
            if queue.alone:
                # Keep isolated tasks unless they are blocked. The caller cannot see the room of their pool, and would
                # offer them again immediately.
                room = 0 if self.profile(queue.handler, queue.kind).is_blocked else queue.queued
            else:
                room = capacity.room(queue.handler, queue.kind)
                capacity.reserve(queue.handler, queue.kind, min(room, queue.queued))
            tolerance = 1 if queue.lane.is_long or queue.is_unknown else SURPLUS_FACTOR
            if queue.queued <= room * tolerance:
                continue
            since_s = self._surplus_since_s[queue] = before.get(queue, now)
            _, queued_s, _ = queue.head(now, math.inf)  # when its next task was queued
            if now - max(since_s, queued_s) >= SURPLUS_S:  # a queue that moves quickly keeps its tasks
                surplus += self._backlog.trim(queue, room, now)
        return surplus

    def _budget_snapshot(self) -> Snapshot:
        """Return a snapshot with empty queues, in which runners have started and the next rate token has arrived."""
        snapshot = self.snapshot(is_accepting=True)
        pools: dict[Hashable, PoolState] = {}
        for pool in self._backlog.pools.values():
            state = pools[pool] = _pool_state(pool)
            if state.slots and not pool.source.is_remote:
                pools[pool] = state._replace(slots=pool.slots + pool.spares, is_starting=False)
        # Short tasks in runners end soon, so they are no reason to give others back.
        loads = {key: load for key, load in snapshot.loads.items() if key not in pools}
        rates = self._backlog.rates
        tokens = {name: max(count, int(rates[name] > 0)) for name, count in snapshot.tokens.items()}
        return snapshot._replace(pools=pools, loads=loads, queued=(), isolated=(), tokens=tokens, gathering={})


def _pool_state(pool: Pool) -> PoolState:
    """Describe a pool for a snapshot, counting only the slots that tasks can actually use."""
    ready = leaving = 0  # the slots of ready runners, and the occupied slots of runners that are being stopped
    for runner in pool.runners.values():
        if runner.state is RunnerState.READY:
            ready += runner.slots
        else:
            leaving += runner.busy
    slots = pool.slots + pool.spares  # spares are extra slots, added while long tasks occupy those of short ones
    is_starting = not ready and not pool.source.is_remote and pool.failed_starts < FAILED_STARTS_MAX
    if not is_starting:
        # `lent` slots belong to tasks that are waiting for other tasks. A pool that is starting reports its full size.
        slots = max(0, min(slots, ready + leaving - pool.lent)) if ready else 0
    return PoolState(
        slots=slots,
        long_slots=pool.long_slots,
        long=pool.running_long,
        unknown=pool.running_unknown,
        probes=max(1, pool.slots // SLOTS_PER_PROBE),
        lent=pool.lent,
        is_shared=pool.form is Form.PROCESS,
        is_starting=is_starting,
    )
