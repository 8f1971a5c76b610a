"""The executor's queued tasks, in one queue per handler and kind.

A *kind* is an optional name for a subset of a handler's tasks. Their *label*, learned from measured runs, assigns them
to one of four *lanes*: CPU or I/O, short or long. A queue is *unknown* until enough runs have been measured. A *pool*
is a group of *runners* (worker processes or remote workers) with the same code and the same *form*: one task at a time,
threads or an event loop. A `Batch` is a group of tasks that is sent to one worker slot.

The backlog puts each queue in the pool and lane that its label selects, and enforces pauses, concurrency limits and
rate limits. Tasks that may have crashed a worker go to a separate queue with `alone` set, which isolates them.

A queue moves as a whole when its label changes. A queue whose handler is paused or at a limit is *blocked* when the
scheduler reaches it, and then costs nothing until it is released. A *batch handler* takes many tasks in one call, and
its queue is also blocked while it waits for a batch to fill.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from itertools import count
from operator import itemgetter

from quorate.executor.capacity.demand import MEAN_UNKNOWN_S, LaneMean
from quorate.executor.capacity.snapshot import SLOT
from quorate.executor.handlers.declaration import Handler
from quorate.executor.labels.labels import Labels
from quorate.executor.lanes.fair_heap import QUEUE, QueueKey
from quorate.executor.lanes.handler_queue import UNLIMITED, HandlerQueue, lost_attempts
from quorate.executor.lanes.handler_use import HandlerUse
from quorate.executor.lanes.lane_queue import LaneQueue
from quorate.executor.pools.pool import Pool, Pools
from quorate.executor.pools.runner_load import Batch
from quorate.executor.task import Form, Lane, Limits, Task

DEATHS_BEFORE_ISOLATION = 2  # after this many deaths a task runs alone, so that it cannot take other tasks down again
QUEUE_IDLE_S = 60.0  # empty queues are dropped after this time, because users can create any number of kinds

_BUCKET_KEY = itemgetter(*(Task._fields.index(name) for name in ("handler", "kind", "level")))


class Backlog:
    """The executor's queues. `Sender` reads `uses`, `pools` and their lanes directly.

    Attributes:
        uses: The limits and running tasks of each handler that has a queue.
        rates: Task starts per second by handler: the lower of the operator's and the declared rate limit.
        lane_running: The number of running tasks in each lane. A batch in a `Form.PROCESS` runner counts once.
        means: The mean run time of the tasks that recently arrived in each lane.
        loads: How much of a worker slot the sent tasks occupy, in units of which `SLOT` is a whole slot. It is summed
            by handler, by `(handler, kind)`, by `(lane,)` and, for short tasks only, by pool.
        needs_runners: An unused pool has received a queue.
        unproven: Handlers whose newly deployed version may still be rolled back. They are treated as unknown, so only
            a few tasks run at a time.
    """

    def __init__(self, labels: Labels, handlers: Mapping[str, Handler], pools: Pools, limits: Limits) -> None:
        self.pools = pools
        self.uses: dict[str, HandlerUse] = {}
        self.lane_running = dict.fromkeys(Lane, 0)
        self.means = {lane: LaneMean() for lane in Lane}
        self.loads: dict[Hashable, int] = {}
        self.limits = limits
        self.rates: Mapping[str, float] = {}
        self.needs_runners = False
        self.unproven: Collection[str] = ()
        self._labels = labels
        self._handlers = handlers
        self._queues: dict[tuple[str, str, bool], HandlerQueue] = {}  # by handler, kind and `alone`
        self._pool_of: dict[HandlerQueue, Pool] = {}
        # These two dicts are ordered sets, and may contain other queues too.
        self._waiting: dict[HandlerQueue, None] = {}  # includes every queue that has tasks
        self._batched: dict[HandlerQueue, None] = {}  # includes every queue of a batch handler

    # Adding and removing tasks.

    def offer(self, tasks: Sequence[Task], now: float) -> None:
        """Queue new tasks, grouped by handler, kind and priority level."""
        buckets: dict[tuple[str, str, int], list[Task]] = {}
        for bucket_key, task in zip(map(_BUCKET_KEY, tasks), tasks, strict=True):
            bucket = buckets.get(bucket_key)
            if bucket is None:
                buckets[bucket_key] = [task]
            else:
                bucket.append(task)
        for (handler, kind, level), bucket in buckets.items():
            queue = self._queue(handler, kind, alone=False, now=now)
            if not queue.form.is_single or queue.batching is not None:
                # These tasks would share a process or a call, so isolate those that may have crashed one. Every attempt
                # without a reported outcome counts as a death, because it may have killed its node.
                lost_max = DEATHS_BEFORE_ISOLATION if queue.batching is None else 1
                isolated = [task for task in bucket if lost_attempts(task) >= lost_max]
                if isolated:
                    self._add(self._queue(handler, kind, alone=True, now=now), isolated, level, now)
                    bucket = [task for task in bucket if lost_attempts(task) < lost_max]
            if bucket:
                self._add(queue, bucket, level, now)

    def _add(self, queue: HandlerQueue, tasks: list[Task], level: int, now: float) -> None:
        self._lane(queue).add(queue, tasks, level, now)
        self._waiting[queue] = None
        self._count_arrivals(queue, len(tasks))

    def _count_arrivals(self, queue: HandlerQueue, tasks: int) -> None:
        """Add new tasks to the pool's estimate of incoming work and to the lane's mean run time."""
        mean_s = self._labels.mean_s(queue.handler, queue.kind)
        work_s = tasks * (MEAN_UNKNOWN_S if mean_s is None else mean_s)
        self._pool_of[queue].arrivals.add(work_s, is_long=queue.lane.is_long)
        if mean_s is not None:
            self.means[queue.lane].add(tasks, mean_s)

    def put_back(self, tasks: list[Task], queued_s: float, now: float, *, alone: bool) -> None:
        """Requeue tasks of one batch, in their original order, that were sent but never started."""
        first = tasks[0]
        queue = self._queue(first.handler, first.kind, alone=alone, now=now)
        self._lane(queue).put_back(queue, tasks, first.level, queued_s, now)
        self._waiting[queue] = None

    def waiting(self) -> Collection[HandlerQueue]:
        """Return the queues that have tasks."""
        if self._waiting:
            self._waiting = {queue: None for queue in self._waiting if queue.queued}
        return self._waiting

    def trim(self, queue: HandlerQueue, keep: int, now: float) -> list[Task]:
        """Remove and return all but the first `keep` tasks.

        Tasks from `Executor.submit`, which have a negative `seq`, stay because no other executor can run them.
        """
        position = count()
        # The next batch must not wait to fill again, or other handlers could take the slot during every wait.
        queue.has_waited = queue.batching is not None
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

    def best(self, lane: LaneQueue, now: float, *, unknown: bool, probe: bool = False) -> QueueKey | None:
        """Return the heap key of the lane's next queue that may start a task, and block those that are at a limit.

        `unknown` chooses between the unknown and the known queues. With `probe`, skip queues that have running tasks.
        """
        while True:
            key = lane.best(unknown=unknown, is_eligible=self._is_idle if probe else None)
            if key is None:
                return None
            queue = key[QUEUE]
            use = self.uses[queue.handler]
            if use.free(queue) <= 0:
                use.has_blocked_queue = True
                lane.block(queue)
                continue
            return key

    def gather(self, now: float) -> None:
        """Hold back the batches that are still filling, and release those that are full or have waited long enough."""
        for queue in self._batched:
            queue.gather(now)
            if queue.is_blocked and not queue.is_gathering:
                self.release_handler(queue.handler, now)

    @property
    def gathers_until_s(self) -> float:
        """The time at which the next batch stops waiting for more tasks, or infinity if none is waiting."""
        if not self._batched:
            return math.inf
        return min((queue.gathers_until_s for queue in self._batched if queue.is_gathering), default=math.inf)

    def lane_free(self, lane: Lane) -> int:
        """Return how many more tasks the operator's limits allow in this lane."""
        limits = self.limits
        if lane in limits.paused_lanes:
            return 0
        if limits.lanes is None:
            return UNLIMITED
        return limits.lanes.get(lane, UNLIMITED) - self.lane_running[lane]

    def began(self, batch: Batch, tasks: int) -> None:
        """Count `tasks` tasks of a batch that was just sent as running."""
        queue = batch.queue
        self.uses[queue.handler].began(queue, batch.form, tasks)
        self.lane_running[batch.lane] += 1 if batch.form is Form.PROCESS else tasks
        if batch.is_call:  # the rest of a batch handler's queue may now be too short for a full batch
            queue.gather(batch.sent_s)

    def ended(self, batch: Batch, tasks: int, now: float, *, is_over: bool) -> None:
        """Record that `tasks` tasks of a batch have ended. `is_over` means that they were its last."""
        use = self.uses[batch.queue.handler]
        use.ended(batch.queue, batch.form, tasks, is_whole=is_over)
        if batch.form is not Form.PROCESS:
            self.lane_running[batch.lane] -= tasks
        elif is_over:
            self.lane_running[batch.lane] -= 1
        if use.has_blocked_queue:
            self.release(use, now)

    def update_loads(self, pool: Pool, batch: Batch) -> None:
        """Recompute a batch's share of `loads`.

        Call this after the batch was sent, turned out to be long, had tasks end, or lent its slot out while its task
        waits for other tasks.
        """
        is_short = not (batch.is_long or batch.is_unknown or batch.is_lent)
        # Each unfinished short task takes a fraction of a slot. Any other batch takes a whole slot until it ends.
        load = batch.left * batch.task_load if is_short and not batch.is_call else min(batch.left, 1) * SLOT
        pool_load = load if is_short else 0
        change, queue, loads = load - batch.load, batch.queue, self.loads
        for key, delta in (
            (queue.handler, change),
            ((queue.handler, queue.kind), change),
            ((batch.lane,), change),
            (pool, pool_load - batch.pool_load),
        ):
            if total := loads.pop(key, 0) + delta:  # a total of 0 is left out
                loads[key] = total
        batch.load, batch.pool_load = load, pool_load

    def release(self, use: HandlerUse, now: float) -> None:
        """Unblock those of a handler's queues that may start tasks again."""
        use.has_blocked_queue = False
        for queue in use.queues:
            if queue.is_blocked:
                if use.free(queue) > 0:
                    self._lane(queue).unblock(queue, now)
                else:
                    use.has_blocked_queue = True

    def release_handler(self, handler: str, now: float) -> None:
        """Recheck a handler's blocked queues after one of its limits has changed."""
        use = self.uses.get(handler)
        if use is not None and use.has_blocked_queue:
            self.release(use, now)

    @staticmethod
    def _is_idle(queue: HandlerQueue) -> bool:
        return queue.batches == 0

    # Labels and limits.

    def relabel(self, handler: str, kind: str, now: float) -> None:
        """Move queues to the pool and lane of their current label. The kind "" selects all of the handler's queues."""
        use = self.uses.get(handler)
        for queue in () if use is None else tuple(use.queues):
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

    def settle(self, now: float) -> None:
        """Relabel all queues after code was added or removed, or a runner is ready. Queues of removed handlers stay."""
        self.tune(self.limits, now)  # a new version of a handler may declare other limits
        for handler in self.uses.keys() & self._handlers.keys():
            self.relabel(handler, "", now)

    def update_known(self, queue: HandlerQueue, now: float) -> None:
        """Mark a queue as known if it now has a label."""
        if queue.is_unknown and not self._is_unknown(queue):
            self._lane(queue).set_unknown(queue, is_unknown=False, now=now)

    def find(self, handler: str, kind: str) -> HandlerQueue | None:
        """Return the regular (not isolated) queue that takes tasks of this kind. Several kinds may share a queue."""
        return self._queues.get((handler, self._labels.queue_kind(handler, kind), False))

    def locate(self, handler: str, kind: str) -> tuple[HandlerQueue | None, Pool | None]:
        """Return the queue with exactly this kind and its pool, if they exist. Any thread may call this."""
        queue = self._queues.get((handler, kind, False))
        return queue, None if queue is None else self._pool_of.get(queue)

    def pool_of(self, queue: HandlerQueue) -> Pool:
        return self._pool_of[queue]

    def tune(self, limits: Limits, now: float) -> None:
        """Apply new limits from the operator. Where a handler also declares a limit, the lower one applies."""
        declared = {name: each.max_rate for name, each in self._handlers.items() if each.max_rate is not None}
        operator_rates = {name: min(rate, declared.get(name, rate)) for name, rate in (limits.rates or {}).items()}
        self.limits, self.rates = limits, declared | operator_rates
        for use in self.uses.values():
            self._apply_limits(use)
            self.release(use, now)

    def fill(self, now: float) -> None:
        """Refill the token buckets of rate-limited handlers, and unblock their queues."""
        for name in self.rates:
            use = self.uses.get(name)
            if use is not None:
                use.fill(now)
                if use.has_blocked_queue:
                    self.release(use, now)

    def _apply_limits(self, use: HandlerUse) -> None:
        handler = self._handlers.get(use.name)
        declared = None if handler is None else handler.max_running
        operator_limit = None if self.limits.handlers is None else self.limits.handlers.get(use.name)
        use.limit = min(
            UNLIMITED if declared is None else declared, UNLIMITED if operator_limit is None else max(0, operator_limit)
        )
        use.is_paused = use.name in self.limits.paused_handlers
        use.rate = self.rates.get(use.name)

    # Queues.

    def queues(self) -> list[HandlerQueue]:
        return list(self._queues.values())

    def forget_idle(self, now: float) -> None:
        """Drop queues that have been idle for `QUEUE_IDLE_S`, and the `HandlerUse` of handlers without queues."""
        for key, queue in list(self._queues.items()):
            if queue.queued == 0 and now - queue.used_s > QUEUE_IDLE_S and not queue.has_waited:
                use = self.uses[queue.handler]
                # Drop nothing while the token bucket is empty: a new one would be full, and exceed the rate limit.
                if use.running == 0 and (use.rate is None or use.tokens >= 1):
                    del self._queues[key], self._pool_of[queue]
                    self._batched.pop(queue, None)
                    use.queues.remove(queue)
                    if not use.queues:
                        del self.uses[queue.handler]
        used = set(self._pool_of.values())
        for pool in self.pools.values():
            # A warm pool keeps all its runners even without queues.
            pool.is_used = pool in used or (pool.is_warm and pool.is_wanted)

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
            use = self.uses.get(handler)
            if use is None:
                use = self.uses[handler] = HandlerUse(handler)
                self._apply_limits(use)
                if use.rate:
                    use.fill(now)  # the first call fills the bucket, so it must precede the first start
            use.queues.append(queue)
        queue.used_s = now
        return queue

    def _update_batching(self, queue: HandlerQueue) -> None:
        queue.batching = self._labels.batching(queue.handler)
        if queue.batching is not None:
            self._batched[queue] = None

    def _activate(self, pool: Pool) -> None:
        """Mark a pool as in use, so that the scheduler starts its runners."""
        if not pool.is_used:
            pool.is_wanted = pool.is_used = self.needs_runners = True

    def _pool_and_lane(self, handler: str, kind: str, *, alone: bool) -> tuple[Pool, Lane]:
        source, lane = self._handlers[handler].source, self._labels.lane(handler, kind)
        return self.pools[source, self._labels.form(handler, kind, alone=alone)], lane

    def _is_unknown(self, queue: HandlerQueue) -> bool:
        return self.is_unknown(queue.handler, queue.kind, queue.lane)

    def is_unknown(self, handler: str, kind: str, lane: Lane) -> bool:
        """Return whether tasks are in a short lane only for lack of measurements. A declared lane counts as known."""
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


def _should_stay(current: Pool, target: Pool) -> bool:
    """Return whether a queue should stay in its `current` pool because `target` has no ready runner yet.

    That runner's imports may take seconds. `Backlog.settle` moves the queue once it is ready.
    """
    return current.source is target.source and any(current.ready()) and not any(target.ready())
