"""Chooses the queue from which the next tasks are taken whenever the executor has room.

Among the queues that compete for the same worker slots, the order is:

1. Priority. A lower priority still gets an eighth of the worker time that higher ones use, so it never starves.
2. The handler that has used the least worker time.
3. Within that handler, the tenant that has used the least worker time.

A queue that is paused, at a limit or without a handler is skipped and takes nothing from the others. The dispatcher does
not know where a queue's tasks are. They may be in this node's index or on offer from another node.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush, heapreplace
from itertools import count

from quorate.cluster.engine.dispatch.instructions import Slots
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import QUEUES

LEVELS = {priority: level for level, priority in enumerate(QUEUES)}
LOWER_SHARE = 1 / 8
QUANTUM_S = 0.002  # of work that one queue gets before its competitors are considered again


@dataclass(slots=True)
class _Usage:
    """Worker time by name, for start-time fair queueing. A name that was idle starts at the clock, without credit."""

    used_s: dict[str, float] = field(default_factory=dict)
    clock_s: float = 0.0

    def start_s(self, name: str) -> float:
        return max(self.used_s.get(name, 0.0), self.clock_s)

    def charge(self, name: str, work_s: float) -> None:
        self.clock_s = self.start_s(name)
        self.used_s[name] = self.clock_s + work_s


@dataclass(slots=True, eq=False)
class _Work:
    """The queues of one handler, kind and priority, as a heap ordered by their tenants' worker time."""

    example: QueueId
    level: int
    tenants: _Usage
    heap: list[tuple[float, int, QueueId]] = field(default_factory=list)

    def first(self) -> QueueId:
        while (used_s := self.tenants.used_s.get(self.heap[0][2].tenant, 0.0)) > self.heap[0][0]:
            heapreplace(self.heap, (used_s, *self.heap[0][1:]))
        return self.heap[0][2]


@dataclass(slots=True)
class _Group:
    """The accounts of works that share worker slots, by priority level."""

    handlers: list[_Usage] = field(default_factory=lambda: [_Usage() for _ in QUEUES])
    owed_s: list[float] = field(default_factory=lambda: [0.0] * len(QUEUES))


class Dispatcher:
    """The queues that may have tasks, and the worker time that their handlers and tenants have used."""

    def __init__(self) -> None:
        self._works: dict[Hashable, _Work] = {}
        self._queued: set[QueueId] = set()
        self._tenants: dict[tuple[str, str], _Usage] = {}  # by handler and priority
        self._groups: dict[Hashable, _Group] = {}
        self._stamps = count()

    def __bool__(self) -> bool:
        return bool(self._queued)

    def wake(self, queue: QueueId) -> None:
        """Consider a queue until it yields no tasks."""
        if queue in self._queued:
            return
        self._queued.add(queue)
        name = queue.handler, queue.kind, queue.priority, queue.call
        work = self._works.get(name)
        if work is None:
            tenants = self._tenants.setdefault((queue.handler, queue.priority), _Usage())
            work = self._works[name] = _Work(queue, LEVELS[queue.priority], tenants)
        heappush(work.heap, (work.tenants.start_s(queue.tenant), next(self._stamps), queue))

    def correct(self, queue: QueueId, extra_s: float) -> None:
        """Charge a tenant for the time by which a task ran longer than its handler's mean, or refund the difference."""
        tenants = self._tenants.get((queue.handler, queue.priority))
        if tenants is not None and queue.tenant in tenants.used_s:
            tenants.used_s[queue.tenant] += extra_s

    def run(self, slots: Slots, may_run: Callable[[QueueId], bool], take: Callable[[QueueId, int], int]) -> None:
        """Fill the executor's room. `take(queue, count)` starts up to `count` tasks and returns how many it started."""
        groups: dict[tuple[bool, Hashable], list[_Work]] = {}
        for work in self._works.values():
            handler, kind = work.example[:2]
            if work.heap and slots.room(handler, kind) > 0 and may_run(work.example):
                groups.setdefault((slots.is_long(handler, kind), slots.group(handler, kind)), []).append(work)
        for name in sorted(groups, key=lambda name: name[0]):
            group, works = self._groups.get(name) or self._groups.setdefault(name, _Group()), groups[name]
            while works:
                work = self._choose(group, works, slots)
                if not self._serve(group, work, works, slots, take):
                    works.remove(work)

    def prune(self, has_tasks: Callable[[QueueId], bool]) -> None:
        """Forget queues that were emptied elsewhere, and the accounts of handlers and tenants without tasks."""
        self._queued = set(filter(has_tasks, self._queued))
        for work in self._works.values():
            work.heap = [entry for entry in work.heap if entry[2] in self._queued]
            heapify(work.heap)
        self._works = {name: work for name, work in self._works.items() if work.heap}
        active = {(queue.handler, queue.priority, queue.tenant) for queue in self._queued}
        self._tenants = {(work.example.handler, work.example.priority): work.tenants for work in self._works.values()}
        for name, usage in self._tenants.items():
            usage.used_s = {tenant: used_s for tenant, used_s in usage.used_s.items() if (*name, tenant) in active}
        if not self._works:
            self._groups.clear()

    def _choose(self, group: _Group, works: list[_Work], slots: Slots) -> _Work:
        if len(works) == 1:
            return works[0]
        best: dict[int, tuple[tuple[float, float, int], _Work]] = {}
        for work in works:
            work.first()
            rank = group.handlers[work.level].start_s(work.example.handler), *work.heap[0][:2]
            if work.level not in best or rank < best[work.level][0]:
                best[work.level] = rank, work
        highest, *lower = (best[level][1] for level in sorted(best))
        return next((work for work in lower if group.owed_s[work.level] >= slots.mean_s(*work.example[:2])), highest)

    def _serve(
        self, group: _Group, work: _Work, works: list[_Work], slots: Slots, take: Callable[[QueueId, int], int]
    ) -> bool:
        """Take tasks from the work's first queue. Return whether the work may yield more."""
        queue = work.first()
        room, mean_s = slots.room(queue.handler, queue.kind), slots.mean_s(queue.handler, queue.kind)
        if room <= 0:
            return False
        levels = {other.level for other in works}
        if len(works) > 1 or len(work.heap) > 1:
            quantum_s = QUANTUM_S if work.level == min(levels) else min(QUANTUM_S, group.owed_s[work.level])
            room = min(room, max(1, int(quantum_s / mean_s)))
        taken = take(queue, room)
        if not taken:
            self._queued.remove(heappop(work.heap)[2])
            return bool(work.heap)
        slots.reserve(queue.handler, queue.kind, taken)
        work_s = taken * mean_s
        work.tenants.charge(queue.tenant, work_s)
        heapreplace(work.heap, (work.tenants.start_s(queue.tenant), next(self._stamps), queue))
        group.handlers[work.level].charge(queue.handler, work_s)
        group.owed_s[work.level] = max(0.0, group.owed_s[work.level] - work_s)
        for level in levels:
            if level > work.level:
                group.owed_s[level] += work_s * LOWER_SHARE
        return True
