"""Chooses the queue from which the next tasks are taken whenever the executor has free capacity.

The *executor* runs this node's tasks, one in each of its worker slots. Tasks wait in many queues. The tasks of a queue
have the same handler, priority, tenant and kind (an optional category, named by the submitter).

To keep one busy handler or tenant from filling all slots, the dispatcher counts the *worker time* that each has used.
Taking 10 tasks that are expected to run for 2 ms each charges 20 ms to their handler and 20 ms to their tenant.

Among the queues that compete for the same worker slots, the order is:

1. Priority. A lower priority still gets an eighth of the worker time that higher ones use, so it never starves.
2. The handler that has used the least worker time.
3. Within that handler, the tenant that has used the least worker time.

A queue is skipped if it is paused, is at a limit, or has a handler that this node cannot run. The dispatcher only
chooses queues; its caller takes the tasks, either from this node's partitions or from another node.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush, heapreplace
from itertools import count

from quorate.cluster.engine.dispatch.instructions import Slots
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import QUEUES

# `QUEUES` holds the names of the priorities, highest first. A priority's *level* is its position, so 0 is the highest.
LEVELS = {priority: level for level, priority in enumerate(QUEUES)}
LOWER_SHARE = 1 / 8  # the worker time that a waiting lower priority earns per second that a higher one uses
QUANTUM_S = 0.002  # the worker time that one queue gets before its competitors are considered again

_Rank = tuple[float, float, int]  # the handler's worker time, the tenant's worker time and a tie breaker


@dataclass(slots=True)
class _WorkerTime:
    """The worker time that each handler or tenant has used, by name, for start-time fair queueing.

    `clock_s` is the time that the most recently served name had used before that turn. A name that has used less, for
    example because it was idle, counts as having used `clock_s`. It therefore cannot save up time and spend it later.
    """

    used_s: dict[str, float] = field(default_factory=dict)
    clock_s: float = 0.0

    def start_s(self, name: str) -> float:
        """Return the virtual time at which the name's next work starts. The lowest goes first."""
        return max(self.used_s.get(name, 0.0), self.clock_s)

    def charge(self, name: str, work_s: float) -> None:
        self.clock_s = self.start_s(name)
        self.used_s[name] = self.clock_s + work_s


@dataclass(slots=True, eq=False)
class _Candidate:
    """A competitor for slots: the queues of one handler, kind and priority, in a heap ordered by tenant worker time.

    A heap entry is (the tenant's worker time when the entry was written, a tie breaker, the queue).
    """

    example: QueueId  # any one of the queues, from which to read the handler, kind and priority that they share
    level: int
    tenants: _WorkerTime
    heap: list[tuple[float, int, QueueId]] = field(default_factory=list)

    def first(self) -> QueueId:
        """Return the queue whose tenant has used the least worker time, after updating outdated heap entries."""
        while True:
            entry_s, tie_breaker, queue = self.heap[0]
            used_s = self.tenants.used_s.get(queue.tenant, 0.0)
            if used_s <= entry_s:
                return queue
            heapreplace(self.heap, (used_s, tie_breaker, queue))


@dataclass(slots=True)
class _SlotGroup:
    """The worker time of the candidates that compete for the same slots. Both lists are indexed by priority level.

    `handlers` has the time that each handler has used. `owed_s` has the time that a priority has earned, and not yet
    spent, by waiting while higher priorities ran.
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
        """Add a queue that may have tasks. It competes until an attempt to take tasks from it finds none."""
        if queue in self._queued:
            return
        self._queued.add(queue)
        # `queue.call` is normally None. It describes the tasks' arguments if some node's version of the handler rejects
        # them. Such queues form their own candidate, because `run` checks `may_run` for only one queue per candidate.
        candidate_id = queue.handler, queue.kind, queue.priority, queue.call
        candidate = self._candidates.get(candidate_id)
        if candidate is None:
            tenants = self._tenants.setdefault((queue.handler, queue.priority), _WorkerTime())
            candidate = self._candidates[candidate_id] = _Candidate(queue, LEVELS[queue.priority], tenants)
        heappush(candidate.heap, (candidate.tenants.start_s(queue.tenant), next(self._tie_breakers), queue))

    def correct(self, queue: QueueId, extra_s: float) -> None:
        """Correct a tenant's charge after a task has run. `extra_s` is the actual run time minus the expected one."""
        tenants = self._tenants.get((queue.handler, queue.priority))
        if tenants is not None and queue.tenant in tenants.used_s:
            tenants.used_s[queue.tenant] += extra_s

    def run(self, slots: Slots, may_run: Callable[[QueueId], bool], take: Callable[[QueueId, int], int]) -> None:
        """Fill the executor's free slots. `take(queue, count)` starts up to `count` tasks and returns how many.

        `may_run(queue)` is false for a queue that must be skipped. For each handler and kind, `slots` reports how many
        more tasks could start (`room`), their expected run time (`mean_s`), and which slots they use (`group`).
        """
        competitors: dict[tuple[bool, Hashable], list[_Candidate]] = {}  # by slot group
        for candidate in self._candidates.values():
            handler, kind = candidate.example.handler, candidate.example.kind
            if candidate.heap and slots.room(handler, kind) > 0 and may_run(candidate.example):
                group_id = slots.is_long(handler, kind), slots.group(handler, kind)
                competitors.setdefault(group_id, []).append(candidate)
        # Sort by `is_long`, so that short tasks get the free slots first.
        for group_id in sorted(competitors, key=lambda group_id: group_id[0]):
            group = self._groups.get(group_id) or self._groups.setdefault(group_id, _SlotGroup())
            candidates = competitors[group_id]
            while candidates:
                candidate = self._choose(group, candidates, slots)
                if not self._serve(group, candidate, candidates, slots, take):
                    candidates.remove(candidate)

    def prune(self, has_tasks: Callable[[QueueId], bool]) -> None:
        """Forget queues that were emptied elsewhere, and the worker time of handlers and tenants without tasks."""
        self._queued = set(filter(has_tasks, self._queued))
        for candidate in self._candidates.values():
            candidate.heap = [(used_s, tie, queue) for used_s, tie, queue in candidate.heap if queue in self._queued]
            heapify(candidate.heap)
        self._candidates = {key: candidate for key, candidate in self._candidates.items() if candidate.heap}
        active = {(queue.handler, queue.priority, queue.tenant) for queue in self._queued}
        self._tenants = {
            (candidate.example.handler, candidate.example.priority): candidate.tenants
            for candidate in self._candidates.values()
        }
        for (handler, priority), usage in self._tenants.items():
            usage.used_s = {
                tenant: used_s for tenant, used_s in usage.used_s.items() if (handler, priority, tenant) in active
            }
        if not self._candidates:
            self._groups.clear()

    def _choose(self, group: _SlotGroup, candidates: list[_Candidate], slots: Slots) -> _Candidate:
        """Return the best candidate of the highest priority, or of a lower one that is owed enough time for a task."""
        if len(candidates) == 1:
            return candidates[0]
        # For each priority level, find the candidate with the lowest rank, and store it as (rank, candidate).
        best: dict[int, tuple[_Rank, _Candidate]] = {}
        for candidate in candidates:
            candidate.first()  # brings the top of the heap up to date
            tenant_s, tie_breaker, _ = candidate.heap[0]
            handler_s = group.handlers[candidate.level].start_s(candidate.example.handler)
            rank = handler_s, tenant_s, tie_breaker
            if candidate.level not in best or rank < best[candidate.level][0]:
                best[candidate.level] = rank, candidate
        highest, *lower = (best[level][1] for level in sorted(best))
        for candidate in lower:
            if group.owed_s[candidate.level] >= slots.mean_s(candidate.example.handler, candidate.example.kind):
                return candidate
        return highest

    def _serve(
        self,
        group: _SlotGroup,
        candidate: _Candidate,
        candidates: list[_Candidate],
        slots: Slots,
        take: Callable[[QueueId, int], int],
    ) -> bool:
        """Take tasks from the candidate's first queue. Return whether to try the candidate again."""
        queue = candidate.first()
        wanted = slots.room(queue.handler, queue.kind)
        mean_s = slots.mean_s(queue.handler, queue.kind)
        if wanted <= 0:
            return False
        levels = {other.level for other in candidates}
        # With competitors, take only one quantum of work, but at least one task. A lower priority is also limited to
        # the time that it has earned.
        if len(candidates) > 1 or len(candidate.heap) > 1:
            quantum_s = QUANTUM_S if candidate.level == min(levels) else min(QUANTUM_S, group.owed_s[candidate.level])
            wanted = min(wanted, max(1, int(quantum_s / mean_s)))
        taken = take(queue, wanted)
        if not taken:
            _, _, exhausted_queue = heappop(candidate.heap)
            self._queued.remove(exhausted_queue)
            return bool(candidate.heap)
        slots.reserve(queue.handler, queue.kind, taken)
        # Charge the tenant and the handler, and move the queue to its new position in the heap.
        work_s = taken * mean_s
        candidate.tenants.charge(queue.tenant, work_s)
        heapreplace(candidate.heap, (candidate.tenants.start_s(queue.tenant), next(self._tie_breakers), queue))
        group.handlers[candidate.level].charge(queue.handler, work_s)
        # This priority spends the time that it has earned, and each lower one that is waiting earns a share.
        group.owed_s[candidate.level] = max(0.0, group.owed_s[candidate.level] - work_s)
        for level in levels:
            if level > candidate.level:
                group.owed_s[level] += work_s * LOWER_SHARE
        return True
