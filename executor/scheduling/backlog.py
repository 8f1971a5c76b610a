"""Holds the executor's queued tasks, and decides which queues may start one.

There is one queue for each handler and kind. Each queue belongs to a pool, and to one of that pool's four lanes.
`Labels` chooses the pool and the lane from measured run times. When its choice changes, the whole queue moves. A queue
is *unknown* while too few runs have been measured to tell whether its tasks are short or long.

A task passes through the backlog in four steps:

1. `offer` adds it to its queue.
2. When a worker slot is free, `next_startable` picks the next queue of a lane. A queue that is held back by a pause, a
   concurrency limit or a rate limit is *blocked*: it is set aside, and costs nothing until it is unblocked.
3. The scheduler sends some of that queue's tasks to the slot in one message, a `SlotBatch`, and calls `batch_sent`.
4. `tasks_ended` records that the task has ended, and unblocks the queues that may start tasks again.

Two cases get special treatment:

- The queue of a batch handler is blocked while it is *gathering*: waiting for enough tasks to fill a call. (Batch
  handlers are unrelated to `SlotBatch`, which every handler uses.)
- Tasks that may have crashed a worker go to a second queue of their handler and kind, which has `alone` set. They run
  in a process of their own or, for a batch handler, in smaller calls.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from itertools import count
from operator import itemgetter

from quorate.executor.handlers.batch import Batch
from quorate.executor.handlers.declaration import Handler
from quorate.executor.scheduling.capacity.demand import MEAN_UNKNOWN_S, LaneMean
from quorate.executor.scheduling.capacity.outages import Outages
from quorate.executor.scheduling.capacity.snapshot import SLOT
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.lanes.fair_heap import QUEUE, QueueKey
from quorate.executor.scheduling.lanes.handler_queue import UNLIMITED, HandlerQueue, setbacks
from quorate.executor.scheduling.lanes.handler_use import HandlerUse
from quorate.executor.scheduling.lanes.lane_queue import LaneQueue
from quorate.executor.scheduling.pools.own_pools import pool_key
from quorate.executor.scheduling.pools.pool import Pool, Pools
from quorate.executor.scheduling.pools.runner_load import SlotBatch
from quorate.executor.values.task import Form, Lane, Limits, Task

# After this many attempts that may have crashed a worker, a task runs alone, so that it cannot take others down again.
DEATHS_BEFORE_ISOLATION = 2
QUEUE_IDLE_S = 60.0  # empty queues are dropped after this time, because users can create any number of kinds
PROBES = Batch(size=1, wait_s=0.0)  # the calls of a handler during an outage

# Returns `(task.handler, task.kind, task.level)` for a task, where `level` is its priority.
_handler_kind_and_level = itemgetter(*(Task._fields.index(name) for name in ("handler", "kind", "level")))


class SchedulerBacklog:
    """The executor's queues.

    Attributes:
        usage_by_handler: The limits and running tasks of each handler that has a queue.
        rates: Task starts per second by handler: the lowest of the operator's rate limit, the declared one and that of an
            outage.
        outages: The batch handlers whose calls all fail.
        gather_gap_s: See `HandlerQueue`.
        lane_started: The number of tasks that each lane has sent to workers so far.
        lane_running: The number of running tasks in each lane. A `SlotBatch` counts as one task if its runner runs only
            one task at a time (`Form.PROCESS`).
        lane_means: The mean run time of the tasks that recently arrived in each lane.
        loads: How many worker slots the sent tasks occupy, for admission control. `SLOT` stands for one slot, and a
            short task occupies a fraction of that. See `update_loads` for the keys.
        needs_staffing: Whether runners may have to be started or resized, as when an unused pool receives a queue.
        unproven: Handlers whose newly deployed version may still be rolled back. They are treated as unknown, so only
            a few tasks run at a time.
    """

    def __init__(self, labels: Labels, handlers: Mapping[str, Handler], pools: Pools, limits: Limits) -> None:
        self.pools = pools
        self.usage_by_handler: dict[str, HandlerUse] = {}
        self.lane_running = dict.fromkeys(Lane, 0)
        self.lane_started = dict.fromkeys(Lane, 0)
        self.lane_means = {lane: LaneMean() for lane in Lane}
        self.loads: dict[Hashable, int] = {}
        self.limits = limits
        self.rates: Mapping[str, float] = {}
        self.outages = Outages()
        self.gather_gap_s = math.inf
        self.needs_staffing = True
        self.unproven: set[str] = set()
        self._labels = labels
        self._handlers = handlers
        self._declared_rates = _declared_rates(handlers)
        self._queues: dict[tuple[str, str, bool], HandlerQueue] = {}  # by handler, kind and `alone`
        self._pool_of: dict[HandlerQueue, Pool] = {}
        # These two dicts serve as ordered sets. They are cleaned up lazily, so they may also hold stale entries.
        self._non_empty: dict[HandlerQueue, None] = {}  # includes every queue that has tasks
        self._batch_handler_queues: dict[HandlerQueue, None] = {}  # includes every queue of a batch handler

    # Adding and removing tasks.

    def offer(self, tasks: Sequence[Task], now: float) -> None:
        """Queue new tasks, grouped by handler, kind and priority level."""
        buckets: dict[tuple[str, str, int], list[Task]] = {}
        for bucket_key, task in zip(map(_handler_kind_and_level, tasks), tasks, strict=True):
            bucket = buckets.get(bucket_key)
            if bucket is None:
                buckets[bucket_key] = [task]
            else:
                bucket.append(task)
        for (handler, kind, level), bucket in buckets.items():
            queue = self._queue(handler, kind, alone=False, now=now)
            shares_process = not queue.form.is_single
            if shares_process or queue.batching is not None:
                # A task that crashes its worker would take down the others in its process or call, so isolate the
                # suspects.
                isolate_at = DEATHS_BEFORE_ISOLATION if queue.batching is None else 1
                isolated = [task for task in bucket if setbacks(task) >= isolate_at]
                if isolated:
                    self._add(self._queue(handler, kind, alone=True, now=now), isolated, level, now)
                    bucket = [task for task in bucket if setbacks(task) < isolate_at]
            if bucket:
                self._add(queue, bucket, level, now)

    def _add(self, queue: HandlerQueue, tasks: list[Task], level: int, now: float) -> None:
        self._lane(queue).add(queue, tasks, level, now)
        self._non_empty[queue] = None
        self._count_arrivals(queue, len(tasks))

    def _count_arrivals(self, queue: HandlerQueue, tasks: int) -> None:
        """Add a number of new tasks to the pool's estimate of incoming work and to the lane's mean run time."""
        mean_s = self._labels.mean_s(queue.handler, queue.kind)
        work_s = tasks * (MEAN_UNKNOWN_S if mean_s is None else mean_s)
        self._pool_of[queue].arrivals.add(work_s, is_long=queue.lane.is_long)
        if mean_s is not None:
            self.lane_means[queue.lane].add(tasks, mean_s)

    def put_back(self, batch: SlotBatch, tasks: list[Task], now: float) -> None:
        """Requeue tasks of one batch, in their original order, that were sent but never started."""
        queue = batch.queue
        queue.last_used_at_s = now
        self._lane(queue).put_back(queue, tasks, tasks[0].level, batch.queued_at_s, now)
        self._non_empty[queue] = None

    def waiting(self) -> Collection[HandlerQueue]:
        """Return the queues that have tasks."""
        if self._non_empty:
            self._non_empty = {queue: None for queue in self._non_empty if queue.queued}
        return self._non_empty

    def trim(self, queue: HandlerQueue, keep: int, now: float) -> list[Task]:
        """Shorten a queue that has more tasks than can start soon. Remove and return all but the first `keep`.

        Tasks from `Executor.submit` stay, because no other executor can run them. They have a negative `seq`.
        """
        position = count()
        # A batch handler's queue may now be too short to fill a call, but it has already had its turn at gathering. If
        # it gathered again after each trim, other handlers would take the free slot in the meantime.
        queue.skips_gathering = queue.batching is not None
        return self._lane(queue).withdraw(queue, lambda task: next(position) >= keep and task.seq >= 0, now)

    def withdraw(self, unwanted: Callable[[Task], bool], now: float) -> list[Task]:
        """Remove and return the queued tasks that match `unwanted`."""
        found: list[Task] = []
        for queue in self._queues.values():
            if queue.queued:
                found += self._lane(queue).withdraw(queue, unwanted, now)
        return found

    def take(self, handlers: Collection[str] | None = None, lanes: Collection[Lane] = ()) -> list[Task]:
        """Remove and return the tasks of the given handlers or lanes, oldest first. `handlers=None` takes all tasks."""
        found: list[tuple[float, Task]] = []
        for queue in self._queues.values():
            if queue.queued and (handlers is None or queue.handler in handlers or queue.lane in lanes):
                self._lane(queue).leave(queue)
                found += queue.clear()
        return [task for _, task in sorted(found, key=itemgetter(0))]

    # Starting tasks.

    def next_startable(self, lane: LaneQueue, now: float, *, unknown: bool, probe: bool = False) -> QueueKey | None:
        """Return the lane's heap entry for the next queue that may start a task. Block the queues ahead of it.

        Args:
            lane: The lane to search.
            now: The current time.
            unknown: Search the unknown queues instead of the known ones.
            probe: Skip queues that have running tasks. The caller sets this to try an unknown task in a slot that is
                reserved for short tasks. The task may turn out to be long, so each queue may try only one at a time.
        """
        while True:
            entry = lane.best(unknown=unknown, is_eligible=self._has_nothing_running if probe else None)
            if entry is None:
                return None
            queue = entry[QUEUE]
            usage = self.usage_by_handler[queue.handler]
            if usage.free(queue) <= 0:  # the handler is paused or at a limit, or the queue is gathering
                usage.has_blocked_queue = True
                lane.block(queue)
                continue
            return entry

    def update_gathering(self, now: float) -> None:
        """Update which batch handlers' queues are gathering, and unblock those that are full or have waited enough."""
        for queue in self._batch_handler_queues:
            queue.gather(now)
            if queue.is_blocked and not queue.is_gathering:
                self.unblock_handler(queue.handler, now)

    @property
    def gathers_until_s(self) -> float:
        """The time at which the next batch stops waiting for more tasks, or infinity if none is waiting."""
        if not self._batch_handler_queues:
            return math.inf
        return min(
            (queue.gathers_until_s for queue in self._batch_handler_queues if queue.is_gathering), default=math.inf
        )

    def lane_free(self, lane: Lane) -> int:
        """Return how many more tasks the operator's limits allow in this lane."""
        limits = self.limits
        if lane in limits.paused_lanes:
            return 0
        if limits.lanes is None:
            return UNLIMITED
        return limits.lanes.get(lane, UNLIMITED) - self.lane_running[lane]

    def batch_sent(self, batch: SlotBatch, tasks: int) -> None:
        """Count the tasks of a batch that was just sent as running. `tasks` is their number."""
        queue = batch.queue
        self.usage_by_handler[queue.handler].began(queue, batch.form, tasks)
        self.lane_started[batch.lane] += tasks
        if batch.form is Form.PROCESS:
            self.lane_running[batch.lane] += 1
        else:
            self.lane_running[batch.lane] += tasks
            queue.limiter.started(tasks, batch.sent_s)
        if batch.is_call:  # a call of a batch handler, whose remaining tasks may be too few to fill the next call
            queue.gather(batch.sent_s)

    def tasks_ended(self, batch: SlotBatch, tasks: int, now: float, *, is_over: bool) -> None:
        """Record that some tasks of a batch have ended. `tasks` is their number; `is_over` means that none remain."""
        usage = self.usage_by_handler[batch.queue.handler]
        usage.ended(batch.queue, batch.form, tasks, is_over=is_over)
        if batch.form is not Form.PROCESS:
            self.lane_running[batch.lane] -= tasks
            batch.queue.limiter.ended(tasks, batch.position, now - batch.sent_s, now)
        elif is_over:
            self.lane_running[batch.lane] -= 1
        if usage.has_blocked_queue:
            self.unblock_queues(usage, now)

    def update_loads(self, pool: Pool, batch: SlotBatch) -> None:
        """Recompute a batch's share of the totals in `loads`: by handler, by handler and kind, by lane, and by pool.

        Call this when the batch is sent, when it turns out to be long, when some of its tasks end, and when it lends or
        takes back its slot. A batch lends its slot (`is_lent`) while its task is waiting for other tasks.
        """
        is_short = not (batch.is_long or batch.is_unknown or batch.is_lent)
        unfinished_tasks = batch.left
        # Short tasks each take a fraction of a slot. Any other batch, including a call of a batch handler, takes a
        # whole slot until its last task ends.
        shares_slot = is_short and not batch.is_call
        load = unfinished_tasks * batch.task_load if shares_slot else min(unfinished_tasks, 1) * SLOT
        pool_load = load if is_short else 0  # a pool's total counts only short tasks
        # The batch remembers what it last added to the totals, so only the difference is applied.
        change = load - batch.load
        queue, loads = batch.queue, self.loads
        for key, delta in (
            (queue.handler, change),
            ((queue.handler, queue.kind), change),
            ((batch.lane,), change),
            (pool, pool_load - batch.pool_load),
        ):
            if total := loads.pop(key, 0) + delta:  # a total of 0 is left out
                loads[key] = total
        batch.load, batch.pool_load = load, pool_load

    def unblock_queues(self, usage: HandlerUse, now: float) -> None:
        """Unblock those of a handler's queues that may start tasks again."""
        usage.has_blocked_queue = False
        for queue in usage.queues:
            if queue.is_blocked:
                if usage.free(queue) > 0:
                    self._lane(queue).unblock(queue, now)
                else:
                    usage.has_blocked_queue = True

    def unblock_handler(self, handler: str, now: float) -> None:
        """Recheck a handler's blocked queues after one of its limits has changed."""
        usage = self.usage_by_handler.get(handler)
        if usage is not None and usage.has_blocked_queue:
            self.unblock_queues(usage, now)

    @staticmethod
    def _has_nothing_running(queue: HandlerQueue) -> bool:
        return queue.batches == 0

    # Labels and limits.

    def relabel(self, handler: str, kind: str, now: float) -> None:
        """Move a handler's queues to the pool and lane that `Labels` now chooses. The kind "" selects all kinds.

        The queues of an unloaded handler stay where they are, although its last runs can still change its label.
        """
        usage = self.usage_by_handler.get(handler)
        if usage is None or handler not in self._handlers:
            return
        for queue in tuple(usage.queues):
            if kind not in ("", queue.kind):
                continue
            self._update_batching(queue)
            pool, lane = self._pool_and_lane(handler, queue.kind, alone=queue.alone)
            if _should_stay(self._pool_of[queue], pool):
                self._activate(pool)  # start the target's runners, so that the queue can move later
                pool = self._pool_of[queue]
            if pool is not self._pool_of[queue] or lane is not queue.lane:
                self._lane(queue).leave(queue)
                self._pool_of[queue] = pool
                queue.form, queue.lane = pool.form, lane
                queue.is_unknown = self._is_unknown(queue)
                self._activate(pool)
                if queue.queued:
                    self._lane(queue).enter(queue, now)
                    self._count_arrivals(queue, queue.queued)
            self.update_known(queue, now)

    def read_declared_limits(self, now: float) -> None:
        """Apply the limits that the handlers declare, after handler code was added or removed."""
        self._declared_rates = _declared_rates(self._handlers)
        self.set_limits(self.limits, now)

    def relabel_all(self, now: float) -> None:
        """Relabel all queues after handler code was added or removed, or a runner became ready."""
        for handler in self.usage_by_handler:
            self.relabel(handler, "", now)

    def update_known(self, queue: HandlerQueue, now: float) -> None:
        """Clear a queue's `is_unknown` if its tasks are now known to be short or long."""
        if queue.is_unknown and not self._is_unknown(queue):
            self._lane(queue).set_unknown(queue, is_unknown=False, now=now)

    def find(self, handler: str, kind: str) -> HandlerQueue | None:
        """Return the regular (not isolated) queue for tasks that were submitted with this kind, if it exists.

        Several kinds may share a queue, so `Labels.queue_kind` first maps the task's kind to that of its queue.
        """
        return self._queues.get((handler, self._labels.queue_kind(handler, kind), False))

    def locate(self, handler: str, kind: str) -> tuple[HandlerQueue | None, Pool | None]:
        """Return a regular queue and its pool, if they exist. Any thread may call this.

        Unlike `find`, this does not map `kind`, which must already be the kind of the queue.
        """
        queue = self._queues.get((handler, kind, False))
        return queue, None if queue is None else self._pool_of.get(queue)

    def pool_of(self, queue: HandlerQueue) -> Pool:
        return self._pool_of[queue]

    def set_limits(self, limits: Limits, now: float) -> None:
        """Apply new limits from the operator. Where a handler also declares a limit, the lower one applies."""
        self.limits = limits
        rates = self._declared_rates.copy()
        for source in (limits.rates or {}, self.outages.rates(now)):
            rates |= {name: min(rate, rates.get(name, rate)) for name, rate in source.items()}
        self.rates = rates
        for usage in self.usage_by_handler.values():
            self._apply_limits(usage)
            self.unblock_queues(usage, now)

    def apply_outages(self, now: float) -> None:
        """Recompute the rate limits and batch sizes. Call this whenever `outages` changes."""
        self.set_limits(self.limits, now)
        for queue in tuple(self._batch_handler_queues):
            self._update_batching(queue)

    def batching(self, handler: str) -> Batch | None:
        """Return the size and wait time that now apply to a batch handler's calls. Any thread may call this."""
        declared = self._labels.batching(handler)
        return PROBES if declared is not None and handler in self.outages else declared

    def refill_tokens(self, now: float) -> None:
        """Refill the token buckets of rate-limited handlers, and unblock their queues."""
        for usage, _ in self.rate_limited():
            usage.fill(now)
            if usage.has_blocked_queue:
                self.unblock_queues(usage, now)

    def rate_limited(self) -> list[tuple[HandlerUse, float]]:
        """Return the usage and the rate of each handler that has both a queue and a rate limit."""
        rates, usages = self.rates, self.usage_by_handler
        names = rates if len(rates) <= len(usages) else usages  # either can have thousands
        return [(usages[name], rates[name]) for name in names if name in rates and name in usages]

    def _apply_limits(self, usage: HandlerUse) -> None:
        handler = self._handlers.get(usage.name)
        declared = None if handler is None else handler.max_running
        operator_limit = None if self.limits.handlers is None else self.limits.handlers.get(usage.name)
        usage.limit = min(
            UNLIMITED if declared is None else declared, UNLIMITED if operator_limit is None else max(0, operator_limit)
        )
        usage.is_paused = usage.name in self.limits.paused_handlers
        usage.rate = self.rates.get(usage.name)

    # Queues.

    def queues(self) -> list[HandlerQueue]:
        return list(self._queues.values())

    def forget_idle(self, now: float) -> None:
        """Drop queues that have been idle for `QUEUE_IDLE_S`, and the `HandlerUse` of handlers without queues."""
        for key, queue in list(self._queues.items()):
            # A new queue would gather again after `trim`, or start more programs than the machine can hold.
            is_kept = queue.skips_gathering or (queue.programs_max != UNLIMITED and queue.handler in self._handlers)
            if queue.queued == 0 and now - queue.last_used_at_s > QUEUE_IDLE_S and not is_kept:
                usage = self.usage_by_handler[queue.handler]
                # Keep a handler whose token bucket is empty. It would come back with a full bucket, and so exceed its
                # rate limit.
                if usage.running == 0 and (usage.rate is None or usage.tokens >= 1):
                    del self._queues[key], self._pool_of[queue]
                    self._batch_handler_queues.pop(queue, None)
                    usage.queues.remove(queue)
                    if not usage.queues:
                        del self.usage_by_handler[queue.handler]
        pools_with_queues = set(self._pool_of.values())
        for pool in self.pools.values():
            # A pool without queues loses its full size (`is_used`), unless it is kept warm for tasks yet to arrive.
            pool.is_used = pool in pools_with_queues or (pool.is_warm and pool.is_wanted)

    def _queue(self, handler: str, kind: str, *, alone: bool, now: float) -> HandlerQueue:
        """Return the queue for these tasks, creating it if necessary, and record that it was used."""
        kind = self._labels.queue_kind(handler, kind)
        queue = self._queues.get((handler, kind, alone))
        if queue is None:
            pool, lane = self._pool_and_lane(handler, kind, alone=alone)
            queue = HandlerQueue(handler, kind, alone=alone, form=pool.form, lane=lane)
            self._pool_of[queue] = pool
            queue.is_unknown = self._is_unknown(queue)
            self._update_batching(queue)
            self._queues[handler, kind, alone] = queue
            self._activate(pool)
            usage = self.usage_by_handler.get(handler)
            if usage is None:
                usage = self.usage_by_handler[handler] = HandlerUse(handler)
                self._apply_limits(usage)
                if usage.rate:
                    usage.fill(now)  # start with a full token bucket
            usage.queues.append(queue)
        queue.last_used_at_s = now
        return queue

    def _update_batching(self, queue: HandlerQueue) -> None:
        queue.batching, queue.gather_gap_s = self.batching(queue.handler), self.gather_gap_s
        if queue.batching is not None:
            self._batch_handler_queues[queue] = None

    def _activate(self, pool: Pool) -> None:
        """Mark a pool as in use, so that the scheduler starts its runners.

        `is_wanted` gives the pool one runner, and `is_used` gives it its full size.
        """
        if not pool.is_used:
            pool.is_wanted = pool.is_used = self.needs_staffing = True

    def _pool_and_lane(self, handler: str, kind: str, *, alone: bool) -> tuple[Pool, Lane]:
        form, is_separate = self._labels.form(handler, kind, alone=alone), self._labels.is_separate(handler, kind)
        key = pool_key(self._handlers[handler], form, is_separate=is_separate)
        return self.pools[key], self._labels.lane(handler, kind)

    def _is_unknown(self, queue: HandlerQueue) -> bool:
        return self.is_unknown(queue.handler, queue.kind, queue.lane)

    def is_unknown(self, handler: str, kind: str, lane: Lane) -> bool:
        """Return whether these tasks are in a short lane, but might turn out to be long.

        That is the case if the handler is `unproven`, or if it declares no lane and has too few measurements.
        """
        if lane.is_long:
            return False
        declared = self._handlers.get(handler)
        if handler in self.unproven:
            return True
        if declared is not None and declared.lane is not None:
            return False
        return self._labels.is_unknown(handler, kind)

    def _lane(self, queue: HandlerQueue) -> LaneQueue:
        return self._pool_of[queue].lanes[queue.lane]


def _declared_rates(handlers: Mapping[str, Handler]) -> dict[str, float]:
    return {name: each.max_rate for name, each in handlers.items() if each.max_rate is not None}


def _should_stay(current: Pool, target: Pool) -> bool:
    """Return whether a queue should stay in its `current` pool because `target` has no ready runner yet.

    A new runner's imports may take seconds, and `SchedulerBacklog.relabel_all` moves the queue once the runner is
    ready. A queue stays only if both pools load the handler's code from the same `source`.
    """
    return current.source is target.source and any(current.ready()) and not any(target.ready())
