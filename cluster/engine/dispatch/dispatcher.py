"""Chooses the queue from which the next tasks are taken whenever the executor has free capacity.

Among the queues that compete for the same worker slots, the order is:

1. Priority. A lower priority still gets an eighth of the worker time that higher ones use, so it never starves.
2. The handler that has used the least worker time.
3. Within that handler, the tenant that has used the least worker time.

A queue that is paused, at a limit or without a handler is skipped and takes nothing from the others. The dispatcher
does not know where a queue's tasks are. They may be in this node's index or on offer from another node.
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
QUANTUM_S = 0.002  # the worker time that one queue gets before its competitors are considered again


@dataclass(slots=True)
class _WorkerTime:
    """Worker time by name, for start-time fair queueing. A name that was idle starts at the clock, without credit."""

    used_s: dict[str, float] = field(default_factory=dict)
    clock_s: float = 0.0

    def start_s(self, name: str) -> float:
        return max(self.used_s.get(name, 0.0), self.clock_s)

    def charge(self, name: str, work_s: float) -> None:
        self.clock_s = self.start_s(name)
        self.used_s[name] = self.clock_s + work_s


@dataclass(slots=True, eq=False)
class _Candidate:
    """The queues of one handler, kind and priority, as a heap ordered by their tenants' worker time."""

    example: QueueId  # any one of the queues
    level: int
    tenants: _WorkerTime
    heap: list[tuple[float, int, QueueId]] = field(default_factory=list)

    def first(self) -> QueueId:
        """Return the queue whose tenant has used the least worker time, after updating outdated heap entries."""
        while (used_s := self.tenants.used_s.get(self.heap[0][2].tenant, 0.0)) > self.heap[0][0]:
            heapreplace(self.heap, (used_s, *self.heap[0][1:]))
        return self.heap[0][2]


@dataclass(slots=True)
class _SlotGroup:
    """The accounts of the candidates that share worker slots, by priority level.

    `handlers` has the worker time that each handler has used, and `owed_s` the time that a lower priority has earned.
    """

    handlers: list[_WorkerTime] = field(default_factory=lambda: [_WorkerTime() for _ in QUEUES])
    owed_s: list[float] = field(default_factory=lambda: [0.0] * len(QUEUES))


class Dispatcher:
    """The queues that may have tasks, and the worker time that their handlers and tenants have used."""

    def __init__(self) -> None:
        self._candidates: dict[Hashable, _Candidate] = {}
        self._queued: set[QueueId] = set()
        self._tenants: dict[tuple[str, str], _WorkerTime] = {}  # by handler and priority
        self._groups: dict[Hashable, _SlotGroup] = {}
        self._tie_breakers = count()

    def __bool__(self) -> bool:
        return bool(self._queued)

    def wake(self, queue: QueueId) -> None:
        """Consider a queue until it yields no tasks."""
        if queue in self._queued:
            return
        self._queued.add(queue)
        name = queue.handler, queue.kind, queue.priority, queue.call
        candidate = self._candidates.get(name)
        if candidate is None:
            tenants = self._tenants.setdefault((queue.handler, queue.priority), _WorkerTime())
            candidate = self._candidates[name] = _Candidate(queue, LEVELS[queue.priority], tenants)
        heappush(candidate.heap, (candidate.tenants.start_s(queue.tenant), next(self._tie_breakers), queue))

    def correct(self, queue: QueueId, extra_s: float) -> None:
        """Charge a tenant for the time by which a task ran longer than its handler's mean, or refund the difference."""
        tenants = self._tenants.get((queue.handler, queue.priority))
        if tenants is not None and queue.tenant in tenants.used_s:
            tenants.used_s[queue.tenant] += extra_s

    def run(self, slots: Slots, may_run: Callable[[QueueId], bool], take: Callable[[QueueId, int], int]) -> None:
        """Fill the executor's free slots. `take(queue, count)` starts up to `count` tasks and returns how many."""
        groups: dict[tuple[bool, Hashable], list[_Candidate]] = {}
        for candidate in self._candidates.values():
            handler, kind = candidate.example[:2]
            if candidate.heap and slots.room(handler, kind) > 0 and may_run(candidate.example):
                groups.setdefault((slots.is_long(handler, kind), slots.group(handler, kind)), []).append(candidate)
        for name in sorted(groups, key=lambda name: name[0]):
            group, candidates = self._groups.get(name) or self._groups.setdefault(name, _SlotGroup()), groups[name]
            while candidates:
                candidate = self._choose(group, candidates, slots)
                if not self._serve(group, candidate, candidates, slots, take):
                    candidates.remove(candidate)

    def prune(self, has_tasks: Callable[[QueueId], bool]) -> None:
        """Forget queues that were emptied elsewhere, and the accounts of handlers and tenants without tasks."""
        self._queued = set(filter(has_tasks, self._queued))
        for candidate in self._candidates.values():
            candidate.heap = [entry for entry in candidate.heap if entry[2] in self._queued]
            heapify(candidate.heap)
        self._candidates = {name: candidate for name, candidate in self._candidates.items() if candidate.heap}
        active = {(queue.handler, queue.priority, queue.tenant) for queue in self._queued}
        self._tenants = {
            (candidate.example.handler, candidate.example.priority): candidate.tenants
            for candidate in self._candidates.values()
        }
        for name, usage in self._tenants.items():
            usage.used_s = {tenant: used_s for tenant, used_s in usage.used_s.items() if (*name, tenant) in active}
        if not self._candidates:
            self._groups.clear()

    def _choose(self, group: _SlotGroup, candidates: list[_Candidate], slots: Slots) -> _Candidate:
        """Return the best candidate of the highest priority, unless a lower priority has earned the time for a task."""
        if len(candidates) == 1:
            return candidates[0]
        best: dict[int, tuple[tuple[float, float, int], _Candidate]] = {}
        for candidate in candidates:
            candidate.first()
            rank = group.handlers[candidate.level].start_s(candidate.example.handler), *candidate.heap[0][:2]
            if candidate.level not in best or rank < best[candidate.level][0]:
                best[candidate.level] = rank, candidate
        highest, *lower = (best[level][1] for level in sorted(best))
        return next(
            (candidate for candidate in lower if group.owed_s[candidate.level] >= slots.mean_s(*candidate.example[:2])),
            highest,
        )

    def _serve(
        self,
        group: _SlotGroup,
        candidate: _Candidate,
        candidates: list[_Candidate],
        slots: Slots,
        take: Callable[[QueueId, int], int],
    ) -> bool:
        """Take tasks from the candidate's first queue. Return whether the candidate may yield more."""
        queue = candidate.first()
        wanted, mean_s = slots.room(queue.handler, queue.kind), slots.mean_s(queue.handler, queue.kind)
        if wanted <= 0:
            return False
        levels = {other.level for other in candidates}
        if len(candidates) > 1 or len(candidate.heap) > 1:
            quantum_s = QUANTUM_S if candidate.level == min(levels) else min(QUANTUM_S, group.owed_s[candidate.level])
            wanted = min(wanted, max(1, int(quantum_s / mean_s)))
        taken = take(queue, wanted)
        if not taken:
            self._queued.remove(heappop(candidate.heap)[2])
            return bool(candidate.heap)
        slots.reserve(queue.handler, queue.kind, taken)
        work_s = taken * mean_s
        candidate.tenants.charge(queue.tenant, work_s)
        heapreplace(candidate.heap, (candidate.tenants.start_s(queue.tenant), next(self._tie_breakers), queue))
        group.handlers[candidate.level].charge(queue.handler, work_s)
        group.owed_s[candidate.level] = max(0.0, group.owed_s[candidate.level] - work_s)
        for level in levels:
            if level > candidate.level:
                group.owed_s[level] += work_s * LOWER_SHARE
        return True
