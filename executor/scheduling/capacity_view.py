"""The scheduler's side of admission control, for callers that keep the backlog of tasks outside the executor.

Such a caller hands a task to the executor only when the task can start soon. It asks a `Capacity` object for the
*room*: how many more tasks of a handler could start now. `CapacityView` supports this in three ways:

1. `snapshot` and `profile` provide the inputs from which `Capacity` calculates the room.
2. `update_outside_backlogs` tells each pool how many tasks the caller is holding back. The pool cannot see those tasks,
   but may need to grow for them.
3. `take_surplus` gives tasks back to the caller if they were admitted but cannot start soon after all.

Any thread may call `profile`, which changes nothing and only looks up single values that change slowly. The other
methods run in the executor's main loop.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Hashable, Mapping
from functools import lru_cache
from typing import cast

from quorate.executor.handlers.declaration import Handler
from quorate.executor.scheduling.backlog import SchedulerBacklog
from quorate.executor.scheduling.capacity.admission import Capacity
from quorate.executor.scheduling.capacity.demand import MEAN_UNKNOWN_S
from quorate.executor.scheduling.capacity.snapshot import (
    ALL_LONG,
    ALL_POOLS,
    HORIZON_S,
    HandlerKind,
    PoolState,
    Profile,
    Snapshot,
)
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.lanes.handler_queue import UNLIMITED, HandlerQueue
from quorate.executor.scheduling.lanes.handler_use import BURST_S
from quorate.executor.scheduling.pools.own_pools import pool_key
from quorate.executor.scheduling.pools.pool import SLOTS_PER_PROBE, OutsideBacklog, Pool
from quorate.executor.scheduling.pools.replacements import Replacements
from quorate.executor.scheduling.pools.runner_load import RunnerState
from quorate.executor.scheduling.slot_cap import SlotCap
from quorate.executor.values.stats import Bottleneck, Obstacle, ObstacleKind
from quorate.executor.values.task import Form, Lane, Task

SURPLUS_S = 0.25  # a queue that has more tasks than room for this long gives the surplus back
SURPLUS_FACTOR = 2  # the room of short tasks is an estimate, so their queue may exceed it by this factor
FAILED_STARTS_MAX = 3  # after this many failed worker starts in a row, a pool without a ready worker has no room
TOKEN_WAIT_S_MIN = 0.005


class CapacityView:
    """Describes the scheduler to callers that keep the backlog outside the executor.

    Attributes:
        expected: Number of tasks that wait outside the executor, by handler and kind, as last reported by the caller.
        revision: Incremented by the scheduler whenever handlers, labels or limits change.
    """

    def __init__(
        self,
        labels: Labels,
        handlers: Mapping[str, Handler],
        backlog: SchedulerBacklog,
        replacements: Replacements,
        cap: SlotCap | None,
    ) -> None:
        self._cap = cap
        self._replacements = replacements
        self.expected: Mapping[HandlerKind, int] = {}
        self.revision = 0
        self._labels = labels
        self._handlers = handlers
        self._backlog = backlog
        self._idle_states: dict[Pool, PoolState] = {}  # of the pools without running tasks, at the last snapshot
        self._surplus_since_s: dict[HandlerQueue, float] = {}  # since when each queue has exceeded its room

    def profile(self, handler: str, kind: str) -> Profile:
        """Return how tasks of this handler and kind are scheduled."""
        labels, backlog, limits = self._labels, self._backlog, self._backlog.limits
        kind = labels.queue_kind(handler, kind)
        handler_kind = handler, kind
        declared = self._handlers.get(handler)
        queue, pool = backlog.locate(handler, kind)
        if declared is not None and pool is None:
            key = pool_key(declared, labels.form(handler, kind), is_separate=labels.is_separate(handler, kind))
            pool = backlog.pools.get(key)
        if declared is None or pool is None:
            return Profile(handler_kind, None, Lane.CPU_SHORT, blocker=Obstacle(ObstacleKind.NOT_LOADED))
        lane = labels.lane(handler, kind) if queue is None else queue.lane
        blocker = None
        if handler in limits.paused_handlers or lane in limits.paused_lanes:
            blocker = Obstacle(ObstacleKind.PAUSED)
        elif not pool.slots:
            blocker = Obstacle(ObstacleKind.NO_REMOTE_WORKER)
        # A limit applies to a handler, to a lane or to one queue. Each is paired with the key under which
        # `Snapshot.loads` has the current usage: `handler`, `(lane,)` or `(handler, kind)`.
        concurrency_limits: list[tuple[Hashable, Obstacle]] = []
        if declared.max_running is not None:
            concurrency_limits.append((handler, Obstacle(ObstacleKind.MAX_RUNNING, declared.max_running)))
        if limits.handlers and handler in limits.handlers:
            concurrency_limits.append((handler, Obstacle(ObstacleKind.HANDLER_LIMIT, limits.handlers[handler])))
        if limits.lanes and lane in limits.lanes:
            concurrency_limits.append(((lane,), Obstacle(ObstacleKind.LANE_LIMIT, limits.lanes[lane], lane.value)))
        if queue is not None and queue.limit != UNLIMITED and pool.form is not Form.PROCESS:
            # The executor adapts this limit itself. It does not apply in `PROCESS` pools, which run CPU-bound tasks.
            concurrency_limits.append((handler_kind, _adaptive(queue.limit, Bottleneck.SERVICE)))
        if queue is not None and queue.programs_max != UNLIMITED:
            concurrency_limits.append((handler_kind, _adaptive(queue.programs_max, queue.programs_bottleneck)))
        if self._cap is not None:
            concurrency_limits.append((ALL_POOLS, Obstacle(ObstacleKind.SLOT_CAP, self._cap.slots)))
            if lane.is_long and self._cap.reserve:
                long_slots = self._cap.slots - self._cap.reserve
                concurrency_limits.append((ALL_LONG, Obstacle(ObstacleKind.SLOT_CAP, long_slots, "long")))
        rate = backlog.rates.get(handler)
        batch = backlog.batching(handler)
        return Profile(
            handler_kind,
            pool,
            lane,
            mean_s=labels.mean_s(handler, kind),
            is_unknown=backlog.is_unknown(handler, kind, lane) if queue is None else queue.is_unknown,
            limits=concurrency_limits,
            rate=None if rate is None else Obstacle(self._rate_kind(declared, rate), rate),
            burst=None if rate is None else max(1, int(rate * BURST_S)),
            blocker=blocker,
            batch_size=0 if batch is None else batch.size,
            note=self._replacements.notes.get(handler) or labels.note(handler, kind),
        )

    def adjustments(self) -> dict[str, str]:
        """Return by handler why the executor has lowered its concurrency or keeps replacing its workers."""
        found = {}
        for queue in self._backlog.queues():
            if note := self._labels.note(queue.handler, queue.kind):
                found[queue.handler] = note
        for name, usage in self._backlog.usage_by_handler.items():
            if limit := usage.adaptive_limit:
                found[name] = (
                    f"the handler is limited to {limit.tasks:,} running tasks, because {_why(limit.bottleneck)}"
                )
        return found | self._replacements.notes

    def _rate_kind(self, declared: Handler, rate: float) -> ObstacleKind:
        """Return which of a handler's rate limits has the value `rate`."""
        if rate == declared.max_rate:
            return ObstacleKind.MAX_RATE
        is_tuned = rate == (self._backlog.limits.rates or {}).get(declared.name)
        return ObstacleKind.RATE_LIMIT if is_tuned else ObstacleKind.OUTAGE

    def pools_changed(self) -> None:
        """Note that pools may have changed in another way than by starting or ending tasks."""
        self._idle_states.clear()

    def _state(self, pool: Pool) -> PoolState:
        if pool.busy:
            self._idle_states.pop(pool, None)
            return _pool_state(pool)
        return self._idle_states.get(pool) or self._idle_states.setdefault(pool, _pool_state(pool))

    def snapshot(self, *, is_accepting: bool) -> Snapshot:
        """Return the current state. The cost grows only with the handlers that have had tasks recently."""
        backlog = self._backlog
        pools: dict[Hashable, PoolState] = {
            pool: self._state(pool) for pool in backlog.pools.values() if pool.is_wanted or pool.runners
        }
        queued: list[tuple[HandlerKind, int]] = []
        isolated: dict[HandlerKind, int] = {}
        gathering: dict[HandlerKind, int] = {}
        for queue in backlog.waiting():
            handler_kind = queue.handler, queue.kind
            if queue.alone:  # each of its tasks runs isolated in a process, because it may have crashed a worker
                isolated[handler_kind] = queue.queued
            elif queue.batching is None:  # an ordinary handler, which takes one task per call
                queued.append((handler_kind, queue.queued))
            elif queue.is_gathering:  # a batch handler that is waiting for enough tasks to fill a call
                gathering[handler_kind] = queue.queued
            else:
                # Round up to whole batches: with batches of 10, report 13 tasks as 20. Otherwise, the 7 missing tasks
                # would count as room even while all workers are busy, and the caller would never let the queue empty.
                padding = -queue.queued % queue.batching.size
                queued.append((handler_kind, queue.queued + padding))
        # A rate limit is a token bucket, with one token per start. `Capacity` admits tasks that can start within
        # `HORIZON_S`, so include the tokens that arrive by then.
        tokens = {}
        for usage, rate in backlog.rate_limited() if backlog.rates else ():
            tokens[usage.name] = int(usage.tokens + rate * HORIZON_S)
        loads = backlog.loads.copy()
        if self._cap is not None:
            loads[ALL_POOLS], loads[ALL_LONG] = self._cap.load(), self._cap.long_load()
        return Snapshot(pools, loads, queued, isolated, tokens, is_accepting, self.revision, gathering)

    def token_wait_s(self) -> float:
        """Return the time until a rate limit next allows a task to be admitted or started."""
        wait_s = math.inf
        for usage, rate in self._backlog.rate_limited():
            if usage.is_refilling:
                token_s = (1 - usage.tokens % 1) / rate  # time until the next whole token
                # The token matters twice: `HORIZON_S` before it arrives, a task can be admitted, and when it arrives,
                # that task can start. Wait for the first of these moments that is still ahead.
                next_change_s = token_s - HORIZON_S if token_s > HORIZON_S else token_s
                wait_s = min(wait_s, next_change_s)
        return max(wait_s, TOKEN_WAIT_S_MIN)

    def update_outside_backlogs(self) -> None:
        """Record in each pool how many tasks outside the executor are waiting for its slots."""
        backlog = self._backlog
        for each in backlog.pools.values():
            each.outside.clear()
        cap_free = UNLIMITED if self._cap is None else self._cap.free()
        long_cap_free = UNLIMITED if self._cap is None else min(cap_free, self._cap.long_free())
        for (handler, kind), waiting_outside in self.expected.items():
            queue, pool = backlog.locate(handler, self._labels.queue_kind(handler, kind))
            if queue is None or pool is None:  # none has run recently, and one is enough to create the queue
                profile = self.profile(handler, kind)
                pool, lane = cast("Pool", profile.pool), profile.lane
                is_held = profile.blocker or any(not each.limit for _, each in profile.limits)
                allowed = 0 if is_held or backlog.rates.get(handler) == 0 else 1
            else:
                usage, lane = backlog.usage_by_handler[handler], queue.lane
                allowed = min(usage.free(queue), UNLIMITED if usage.rate is None else int(usage.tokens))
            # This many of the tasks could start now, as far as their concurrency and rate limits are concerned.
            runnable = min(
                waiting_outside, allowed, backlog.lane_free(lane), long_cap_free if lane.is_long else cap_free
            )
            if runnable > 0:
                outside = pool.outside.setdefault(lane, OutsideBacklog())
                outside.runnable += runnable
                outside.work_s += waiting_outside * (self._labels.mean_s(handler, kind) or MEAN_UNKNOWN_S)

    def take_surplus(self, now: float, checks: Collection[str]) -> list[Task]:
        """Withdraw tasks from queues that have had more tasks than room for `SURPLUS_S`. The oldest tasks stay.

        Two types of queue keep all their tasks: those that are waiting for a batch to fill, and those of the handlers
        named in `checks`, unless their workers cannot start.
        """
        # Rebuild this mapping on each call, so that a queue without a surplus loses its entry.
        previous_since_s, self._surplus_since_s = self._surplus_since_s, {}
        queues = [
            queue
            for queue in self._backlog.waiting()
            if not queue.is_gathering and (queue.handler not in checks or self._lacks_workers(queue))
        ]
        if not queues:
            return []
        # Admit the queued tasks again, as if the queues were empty. Those that do not fit are the surplus.
        capacity = Capacity(self._empty_queues_snapshot(), self.profile)
        surplus: list[Task] = []
        for queue in queues:
            if queue.alone:
                # Keep isolated tasks unless they cannot start at all, as during a pause. Withdrawing them would be
                # futile: the caller sees the room of the handler's usual pool, which these tasks do not use, and would
                # offer them again immediately.
                is_stuck = self.profile(queue.handler, queue.kind).blocker or self._lacks_workers(queue)
                room = 0 if is_stuck else queue.queued
            else:
                room = capacity.room(queue.handler, queue.kind)
                capacity.reserve(queue.handler, queue.kind, min(room, queue.queued))
            may_be_long = queue.lane.is_long or queue.is_unknown  # unknown: too few runs have been measured
            tasks_max = room if may_be_long else room * SURPLUS_FACTOR
            if queue.queued <= tasks_max:
                continue
            surplus_since_s = previous_since_s.get(queue, now)
            self._surplus_since_s[queue] = surplus_since_s
            _, head_queued_at_s, _ = queue.head(now, age_s=math.inf)  # the next task, ignoring priority aging
            # The next task must also have waited for `SURPLUS_S`, so that a queue that moves quickly keeps its tasks.
            if now - max(surplus_since_s, head_queued_at_s) >= SURPLUS_S:
                surplus += self._backlog.trim(queue, room, now)
        return surplus

    def _lacks_workers(self, queue: HandlerQueue) -> bool:
        """Return whether the queue's workers have failed to start so often that none is expected soon."""
        _, pool = self._backlog.locate(queue.handler, queue.kind)
        return pool is not None and pool.failed_starts >= FAILED_STARTS_MAX and not _pool_state(pool).slots

    def _empty_queues_snapshot(self) -> Snapshot:
        """Return a snapshot without the queued tasks, for deciding how many of them may stay.

        It ignores obstacles that soon pass: workers that are still starting, short tasks that are running, and the wait
        for a rate limit's next token.
        """
        snapshot = self.snapshot(is_accepting=True)
        pools: dict[Hashable, PoolState] = {}
        for pool in self._backlog.pools.values():
            state = pools[pool] = self._state(pool)
            # Count a working local pool at its full size, as if all its workers had started.
            if state.slots and not pool.source.is_remote:
                pools[pool] = state._replace(slots=pool.slots + pool.spares, is_starting=False)
        # Ignore the running short tasks. Their usage is in the entries of `loads` whose key is a pool.
        loads = {key: load for key, load in snapshot.loads.items() if key not in pools}
        if ALL_POOLS in loads:
            loads[ALL_POOLS] = max(0, loads[ALL_POOLS] - sum(snapshot.loads.get(pool, 0) for pool in pools))
        # Assume that at least one token is available, unless the rate is 0.
        rates = self._backlog.rates
        tokens = {name: max(count, int(rates[name] > 0)) for name, count in snapshot.tokens.items()}
        return snapshot._replace(pools=pools, loads=loads, queued=(), isolated={}, tokens=tokens, gathering={})


@lru_cache(1000)
def _adaptive(tasks: int, bottleneck: Bottleneck) -> Obstacle:
    return Obstacle(ObstacleKind.ADAPTIVE_LIMIT, tasks, _why(bottleneck))


def _why(bottleneck: Bottleneck) -> str:
    return f"{bottleneck.why}: declare `concurrency` to override the limit"


def _pool_state(pool: Pool) -> PoolState:
    """Describe a pool for a snapshot, counting only the slots that tasks can actually use.

    `PoolState` documents the fields.
    """
    ready_slots = 0  # all slots of the runners that are ready
    leaving_slots = 0  # the occupied slots of the runners that are being stopped
    for runner in pool.runners.values():
        if runner.state is RunnerState.READY:
            ready_slots += runner.slots
        else:
            leaving_slots += runner.busy
    # Some slots are reserved for short tasks. While long tasks occupy those, the pool gets spare slots to replace them.
    slots = pool.slots + pool.spares
    # A pool that is still starting its first runner reports its full size.
    is_starting = not ready_slots and not pool.source.is_remote and pool.failed_starts < FAILED_STARTS_MAX
    if ready_slots:
        # Count only the slots that have a runner. Subtract the `lent` slots, whose tasks are waiting for other tasks.
        slots = max(0, min(slots, ready_slots + leaving_slots - pool.lent))
    elif not is_starting:
        slots = 0  # no runner is ready, and none is expected soon
    return PoolState(
        slots=slots,
        long_slots=pool.long_slots,
        long=pool.running_long,
        unknown=pool.running_unknown,  # running tasks that may be short or long
        probes=max(1, pool.slots // SLOTS_PER_PROBE),  # how many such tasks may use the reserved slots
        lent=pool.lent,
        is_shared=pool.shares_cores,
        is_starting=is_starting,
        failure=pool.failure if pool.failed_starts and not ready_slots else "",
    )
