"""The messages that a Celery worker holds, and its room for more. This module does no I/O.

As on RabbitMQ, the prefetch count limits the messages that are not acknowledged. A handler's own limits count every
message from its delivery to its end, because Celery decides when it starts.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from itertools import count

from quorate.cluster.values.workers.handler_patterns import ByHandler
from quorate.executor import Capacity, Fault, Handler, Lane, Limits, Obstacle, ObstacleKind, Task
from quorate.executor.internal_api import SLOT, PoolState, Profile, Snapshot

LANE = Lane.IO_LONG  # in which each task takes one whole slot
UNLIMITED_PREFETCH = 1000  # stands for a prefetch count of 0
BURST_S = 0.2  # a rate limit's bucket holds the tokens of this time, but at least one
_POOL = object()


@dataclass(slots=True)
class Delivery:
    """One message in Celery.

    Attributes:
        declared: The declaration under which it was delivered.
        pid: The process that runs it, or 0 before it has started.
        retry: The next attempt, if the task has asked for one.
        kill_at_s: When its process is to be killed, if it has been interrupted.
    """

    tag: int
    task: Task
    declared: Handler
    pid: int = 0
    started_s: float = 0.0
    is_acknowledged: bool = False
    retry: Fault | None = None
    kill_at_s: float = math.inf


class Prefetched:
    """Not thread-safe.

    Attributes:
        by_tag, by_key: The deliveries that have not ended.
        prefetch: Celery's prefetch count.
        counts_running: Whether acknowledged messages count against it too.
        is_accepting: False once Celery is shutting down.
        mean_s: The mean run time by handler, which the caller updates.
    """

    def __init__(self) -> None:
        self.by_tag: dict[int, Delivery] = {}
        self.by_key: dict[int, Delivery] = {}
        self.prefetch = 0
        self.counts_running = False
        self.is_accepting = True
        self.mean_s: dict[str, float] = {}
        self._consumed = ByHandler[Handler]()
        self._ranks: dict[str, int] = {}  # by queue
        self._blocker: Obstacle | None = None
        self._limits = Limits()
        self._revision = 0
        self._tags = count(1)
        self._held = Counter[str]()  # by handler
        self._acknowledged = 0
        self._buckets: dict[str, tuple[float, float]] = {}  # by handler, its tokens and when they were counted

    def consume(self, handlers: Iterable[Handler], order: Iterable[str] = ()) -> None:
        """Replace the declarations. `order` has the queues to empty one after the other."""
        self._ranks = {queue: rank for rank, queue in enumerate(order)}
        self._consumed = ByHandler({each.name: each for each in handlers})
        self._revision += 1

    def tune(self, limits: Limits) -> None:
        self._limits = limits
        self._revision += 1

    def block(self, why: str) -> None:
        """Leave no room for this reason, or for "" have room again."""
        self._blocker = Obstacle(ObstacleKind.FAILING_WORKERS, detail=why) if why else None
        self._revision += 1

    def declarations(self) -> dict[str, Handler]:
        """Return the handlers of the consumed queues, and those that deliveries from other queues still need."""
        return {each.declared.name: each.declared for each in self.by_tag.values()} | self._consumed

    def add(self, task: Task, now: float) -> Delivery | None:
        """Accept a task, unless its queue or its handler's limits have changed since the host last knew them."""
        if not self.is_accepting or (declared := self._consumed.get(task.handler)) is None:
            return None
        if any(self._held[task.handler] >= limit.limit for limit in self._own_limits(task.handler, declared)):
            return None
        if (tokens := self._tokens(task.handler, now)) is not None:
            if tokens < 1:
                return None
            self._buckets[task.handler] = tokens - 1, now
        delivery = Delivery(next(self._tags), task, declared)
        self.by_tag[delivery.tag] = self.by_key[task.seq] = delivery
        self._held[task.handler] += 1
        return delivery

    def acknowledge(self, delivery: Delivery) -> None:
        self._acknowledged += not delivery.is_acknowledged
        delivery.is_acknowledged = True

    def remove(self, delivery: Delivery) -> None:
        del self.by_tag[delivery.tag], self.by_key[delivery.task.seq]
        self._held -= {delivery.task.handler: 1}
        self._acknowledged -= delivery.is_acknowledged

    def use(self, handlers: Iterable[str]) -> dict[str, tuple[int, int]]:
        """Return the queued and running tasks by handler. Under a limit, a prefetched task counts as running."""
        started = Counter(each.task.handler for each in self.by_tag.values() if each.pid)
        limited = self._limits.handlers or {}
        running = {name: self._held[name] if name in limited else started[name] for name in handlers}
        return {name: (self._held[name] - count, count) for name, count in running.items()}

    def capacity(self, now: float) -> Capacity:
        held = len(self.by_tag)
        slots = (self.prefetch or UNLIMITED_PREFETCH) + (0 if self.counts_running else self._acknowledged)
        loads: dict[Hashable, int] = {name: tasks * SLOT for name, tasks in self._held.items()}
        loads[(LANE,)] = held * SLOT
        tokens = {name: int(found) for name in self._buckets if (found := self._tokens(name, now)) is not None}
        pools: dict[Hashable, PoolState] = {_POOL: PoolState(slots=slots, long_slots=slots, long=held)}
        snapshot = Snapshot(pools, loads, tokens=tokens, is_accepting=self.is_accepting, revision=self._revision)
        return Capacity(snapshot, self._profile)

    def _profile(self, handler: str, kind: str) -> Profile:
        if (declared := self._consumed.get(handler)) is None:
            return Profile((handler, kind), None, LANE, blocker=Obstacle(ObstacleKind.NOT_LOADED))
        limits: list[tuple[Hashable, Obstacle]] = [(handler, each) for each in self._own_limits(handler, declared)]
        if (lane_limit := (self._limits.lanes or {}).get(LANE)) is not None:
            limits.append(((LANE,), Obstacle(ObstacleKind.LANE_LIMIT, lane_limit, LANE.value)))
        rate = self._rate(handler)
        burst = None if rate is None else int(_bucket_size(rate.limit))
        return Profile(
            (handler, kind),
            _POOL,
            LANE,
            self.mean_s.get(handler),
            limits=limits,
            rate=rate,
            burst=burst,
            blocker=self._blocker,
            rank=self._ranks.get(handler.partition("@")[2], 0),
        )

    def _own_limits(self, handler: str, declared: Handler) -> list[Obstacle]:
        tuned = (self._limits.handlers or {}).get(handler)
        limits = (ObstacleKind.MAX_RUNNING, declared.max_running), (ObstacleKind.HANDLER_LIMIT, tuned)
        return [Obstacle(kind, limit) for kind, limit in limits if limit is not None]

    def _rate(self, handler: str) -> Obstacle | None:
        """Return the lower of the declared and the operator's rate limit."""
        declared, tuned = self._consumed.get(handler), (self._limits.rates or {}).get(handler)
        rates = (ObstacleKind.MAX_RATE, declared and declared.max_rate), (ObstacleKind.RATE_LIMIT, tuned)
        found = [Obstacle(kind, rate) for kind, rate in rates if rate is not None]
        return min(found, key=lambda each: each.limit, default=None)

    def _tokens(self, handler: str, now: float) -> float | None:
        if (rate := self._rate(handler)) is None:
            return None
        size = _bucket_size(rate.limit)
        tokens, counted_s = self._buckets.get(handler, (size, now))
        return min(size, tokens + rate.limit * (now - counted_s))


def _bucket_size(rate: float) -> float:
    return max(1.0, rate * BURST_S) if rate else 0.0
