"""Chooses the queue from which the next tasks are taken whenever the executor has free capacity.

To keep one busy handler or tenant from filling all slots, the dispatcher counts the *worker time* that each has used.
Taking 10 tasks that are expected to run for 2 ms each charges 20 ms to their handler and 20 ms to their tenant.

Among the queues that compete for the same worker slots, the order is:

1. Priority. A lower priority still gets an eighth of the worker time that higher ones use, so it never starves.
2. The *rank* that the executor gives the handler. Only a Celery worker that empties its queues in order has several.
3. The handler that has used the least worker time.
4. Within that handler, the tenant that has used the least worker time.

The dispatcher only chooses queues; its caller takes the tasks, from this node's partitions or from another node.

All rankings are heaps, so a choice costs O(log n) in handlers, kinds and tenants. Queues that cannot start for a reason
of their own, such as a pause or a limit, are *set aside*. Each round looks at a bounded number of those again.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Container, Hashable
from dataclasses import dataclass, field
from heapq import heappop, heappush, heapreplace, nlargest
from itertools import count
from typing import NamedTuple

from quorate.cluster.node.dispatch.instructions import Slots
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import QUEUES

# `QUEUES` holds the names of the priorities, highest first. A priority's *level* is its position, so 0 is the highest.
LEVELS = {priority: level for level, priority in enumerate(QUEUES)}
LOWER_SHARE = 1 / 8  # the worker time that a waiting lower priority earns per second that a higher one uses
QUANTUM_S = 0.002  # the worker time that one queue gets before its competitors are considered again
RECHECKS_MAX = 64  # candidates that were set aside, per round
DEBTORS_MAX = 256  # tenants without tasks whose worker time is remembered, per handler and priority
DEFERRED = -1  # returned by `take`: the queue must wait, and the caller will start one of its tasks by itself

MayRun = Callable[[QueueId], bool]
Take = Callable[[QueueId, int], int]


@dataclass(slots=True)
class _WorkerTime:
    """The worker time that each handler or tenant has used, by name, for start-time fair queueing.

    `clock_s` is the time that the most recently served name had used before it was served. A name that has used less, for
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

    def prune(self, active: Container[str]) -> None:
        """Forget the names that are not `active`, except for those that are furthest ahead of the clock.

        A worker or a borrower sees only some of the tenants at a time, and must not forgive the others their long tasks.
        """
        ahead = (name for name, used_s in self.used_s.items() if used_s > self.clock_s and name not in active)
        debtors = set(nlargest(DEBTORS_MAX, ahead, key=self.used_s.__getitem__))
        self.used_s = {name: used_s for name, used_s in self.used_s.items() if name in active or name in debtors}


@dataclass(slots=True, eq=False)
class _Candidate:
    """A competitor for slots: the queues of one handler and priority that the executor schedules as one kind.

    Attributes:
        name: The key under which the dispatcher lists it.
        tenants: The worker time of the handler's tenants.
        queues: The queues of each tenant, which are served round-robin.
        heap: For each tenant, (its worker time when the entry was written, a tie breaker, the tenant).
    """

    name: Hashable
    tenants: _WorkerTime
    queues: dict[str, deque[QueueId]] = field(default_factory=dict)
    heap: list[tuple[float, int, str]] = field(default_factory=list)

    def first(self) -> QueueId:
        """Return a queue of the tenant that has used the least worker time, after updating outdated heap entries."""
        while True:
            entry_s, tie_breaker, tenant = self.heap[0]
            used_s = self.tenants.used_s.get(tenant, 0.0)
            if used_s <= entry_s:
                return self.queues[tenant][0]
            heapreplace(self.heap, (used_s, tie_breaker, tenant))


class _Entry(NamedTuple):
    """A candidate's rank when the entry was written. The worker times only grow, so it is never too high."""

    handler_s: float
    tenant_s: float
    tie_breaker: int
    candidate: _Candidate


@dataclass(slots=True, eq=False)
class _Line:
    """A heap of the candidates that have the same priority `level` and `rank`, and for which the same slots are free."""

    level: int
    rank: int
    handlers: _WorkerTime
    heap: list[_Entry] = field(default_factory=list)

    def entry(self, candidate: _Candidate) -> _Entry:
        handler_s = self.handlers.start_s(candidate.first().handler)
        tenant_s, tie_breaker, _ = candidate.heap[0]
        return _Entry(handler_s, tenant_s, tie_breaker, candidate)

    def first(self) -> _Candidate:
        """Return the candidate with the lowest rank, after updating outdated entries."""
        while True:
            stored = self.heap[0]
            used_s = self.handlers.used_s.get(stored.candidate.first().handler, 0.0)
            if used_s <= stored.handler_s and stored.candidate.heap[0][:2] <= stored[1:3]:
                return stored.candidate
            heapreplace(self.heap, self.entry(stored.candidate))


@dataclass(slots=True)
class _SlotGroup:
    """The candidates that compete for the same slots. Both lists are indexed by priority level.

    `handlers` has the time that each handler has used. `owed_s` has the time that a priority has earned, and not yet
    spent, by waiting while higher priorities ran.
    """

    handlers: list[_WorkerTime] = field(default_factory=lambda: [_WorkerTime() for _ in QUEUES])
    owed_s: list[float] = field(default_factory=lambda: [0.0] * len(QUEUES))
    lines: dict[tuple[int, int, Hashable], _Line] = field(default_factory=dict)  # by level, rank and slot class


class Dispatcher:
    """The queues that may have tasks, and the worker time that their handlers and tenants have used."""

    def __init__(self, has_tasks: Callable[[QueueId], bool]) -> None:
        self._has_tasks = has_tasks
        self._queued: dict[QueueId, None] = {}  # an ordered set, with the most recently served queue last
        self._unsorted: list[QueueId] = []  # those that are not in a candidate yet
        self._candidates: dict[Hashable, _Candidate] = {}  # each is either in a line or set aside
        self._set_aside: OrderedDict[_Candidate, None] = OrderedDict()
        self._tenants: dict[tuple[str, str], _WorkerTime] = {}  # by handler and priority
        self._groups: dict[tuple[bool, Hashable], _SlotGroup] = {}  # by whether the tasks are long, and their group
        self._tie_breakers = count()

    def __bool__(self) -> bool:
        return bool(self._queued)

    def __contains__(self, queue: object) -> bool:
        return queue in self._queued

    def wake(self, queue: QueueId) -> None:
        """Add a queue that may have tasks. It competes until it is found empty or has no task to take."""
        if queue not in self._queued:
            self._queued[queue] = None
            self._unsorted.append(queue)

    def correct(self, queue: QueueId, extra_s: float) -> None:
        """Correct a tenant's charge after a task has run. `extra_s` is the actual run time minus the expected one."""
        tenants = self._tenants.get((queue.handler, queue.priority))
        if tenants is not None and (extra_s > 0 or queue.tenant in tenants.used_s):
            tenants.used_s[queue.tenant] = tenants.used_s.get(queue.tenant, tenants.clock_s) + extra_s

    def run(self, slots: Slots, may_run: MayRun, take: Take) -> None:
        """Fill the executor's free slots. `take(queue, count)` starts up to `count` tasks and returns how many.

        `may_run(queue)` is false for a queue that must be skipped.
        """
        for _ in range(min(RECHECKS_MAX, len(self._set_aside))):
            self._enter(self._set_aside.popitem(last=False)[0], slots)
        unsorted, self._unsorted = self._unsorted, []
        for candidate in [self._sort(queue, slots) for queue in unsorted]:
            if candidate is not None:
                self._enter(candidate, slots)
        # Short tasks get the free slots first.
        for _, group in sorted(self._groups.items(), key=lambda item: item[0][0]):
            lines = list(group.lines.values())
            while lines := [line for line in lines if line.heap and self._can_start(line, slots, may_run)]:
                self._serve(group, self._choose(group, lines, slots), lines, slots, may_run, take)

    def prune(self) -> None:
        """Forget queues that were emptied elsewhere, and the worker time of handlers and tenants without tasks.

        The others are sorted again, because the executor may now schedule them differently.
        """
        self._unsorted = list(filter(self._has_tasks, self._queued))
        self._queued = dict.fromkeys(self._unsorted)
        self._candidates.clear()
        self._set_aside.clear()
        active: dict[tuple[str, str], set[str]] = {}
        for queue in self._unsorted:
            active.setdefault((queue.handler, queue.priority), set()).add(queue.tenant)
        self._tenants = {name: usage for name, usage in self._tenants.items() if name in active}
        for name, usage in self._tenants.items():
            usage.prune(active[name])
        for group in self._groups.values():
            group.lines.clear()
        if not self._queued:
            self._groups.clear()

    def _sort(self, queue: QueueId, slots: Slots) -> _Candidate | None:
        """Add a queue to its candidate. Return the candidate if it is new."""
        # `queue.call` is normally None. It describes the tasks' arguments if some node's version of the handler rejects
        # them. Such queues form their own candidate, because `may_run` is asked about only one queue of a candidate.
        name = queue.handler, slots.queue_kind(queue.handler, queue.kind), queue.priority, queue.call, queue.rejected_by
        known = candidate = self._candidates.get(name)
        if candidate is None:
            tenants = self._tenants.setdefault((queue.handler, queue.priority), _WorkerTime())
            candidate = self._candidates[name] = _Candidate(name, tenants)
        if queue.tenant not in candidate.queues:
            candidate.queues[queue.tenant] = deque()
            heappush(candidate.heap, (candidate.tenants.start_s(queue.tenant), next(self._tie_breakers), queue.tenant))
        candidate.queues[queue.tenant].append(queue)
        return None if known else candidate

    def _line_of(self, queue: QueueId, slots: Slots) -> _Line:
        handler, kind, level = queue.handler, queue.kind, LEVELS[queue.priority]
        group_id = slots.is_long(handler, kind), slots.group(handler, kind)
        group = self._groups.get(group_id) or self._groups.setdefault(group_id, _SlotGroup())
        rank = slots.rank(handler, kind)
        line_id = level, rank, slots.slot_class(handler, kind)
        return group.lines.get(line_id) or group.lines.setdefault(line_id, _Line(level, rank, group.handlers[level]))

    def _enter(self, candidate: _Candidate, slots: Slots) -> None:
        line = self._line_of(candidate.first(), slots)
        heappush(line.heap, line.entry(candidate))

    def _can_start(self, line: _Line, slots: Slots, may_run: MayRun) -> bool:
        """Bring a candidate that can start a task to the front of the line, and return whether there is one."""
        while line.heap:
            candidate = line.first()
            queue = candidate.first()
            if may_run(queue):
                if slots.room(queue.handler, queue.kind) > 0:
                    return True
                if slots.is_full(queue.handler, queue.kind) and self._line_of(queue, slots) is line:
                    return False
            heappop(line.heap)
            self._set_aside[candidate] = None
        return False

    def _choose(self, group: _SlotGroup, lines: list[_Line], slots: Slots) -> _Line:
        """Return the best line of the highest priority, or of a lower one that is owed enough time for a task."""
        if len(lines) == 1:
            return lines[0]
        highest, *others = sorted(lines, key=lambda line: (line.level, line.rank, line.heap[0][:3]))
        for line in others:
            queue = line.heap[0].candidate.first()
            if line.level > highest.level and group.owed_s[line.level] >= slots.mean_s(queue.handler, queue.kind):
                return line
        return highest

    def _serve(
        self, group: _SlotGroup, line: _Line, lines: list[_Line], slots: Slots, may_run: MayRun, take: Take
    ) -> None:
        """Serve the first candidate of the line, which is one of the competing `lines`."""
        candidate = line.heap[0].candidate
        queue = candidate.first()
        room, mean_s = slots.room(queue.handler, queue.kind), slots.mean_s(queue.handler, queue.kind)
        # With competitors, a candidate or queue gets only one quantum of work, but at least one task. A lower priority
        # is also limited to the time that it has earned.
        levels = {other.level for other in lines}
        quantum_s = QUANTUM_S if line.level == min(levels) else min(QUANTUM_S, group.owed_s[line.level])
        quantum = max(1, int(quantum_s / mean_s))
        allowed = left = min(room, quantum) if len(lines) > 1 or len(line.heap) > 1 else room
        started = 0
        while True:
            is_only_queue = len(candidate.heap) == len(candidate.queues[queue.tenant]) == 1
            taken = take(queue, left if is_only_queue else min(left, quantum))
            self._charge_first_queue(line, queue, taken, mean_s)
            started += 0 if taken == DEFERRED else taken
            left -= 1 if taken == DEFERRED else taken
            if left <= 0 or not candidate.heap or not may_run(queue := candidate.first()):
                break
        slots.reserve(queue.handler, queue.kind, started)
        # This priority spends the time that it has earned, and each lower one that is waiting earns a share. A guess
        # earns nothing, because a second of it could pay for a thousand tasks once they have been measured.
        work_s = (allowed - left) * mean_s
        group.owed_s[line.level] = max(0.0, group.owed_s[line.level] - work_s)
        for level in levels if slots.is_measured(queue.handler, queue.kind) else ():
            if level > line.level:
                group.owed_s[level] += work_s * LOWER_SHARE

    def _charge_first_queue(self, line: _Line, queue: QueueId, taken: int, mean_s: float) -> None:
        """Charge the queue's tenant and handler, and move the queue to the back or, if it has no more, remove it."""
        candidate = line.heap[0].candidate
        if taken:
            work_s = mean_s if taken == DEFERRED else taken * mean_s
            candidate.tenants.charge(queue.tenant, work_s)
            line.handlers.charge(queue.handler, work_s)
        del self._queued[queue]
        if taken in (0, DEFERRED) or not self._has_tasks(queue):
            self._remove_first_queue(line)
            return
        self._queued[queue] = None
        candidate.queues[queue.tenant].rotate(-1)
        heapreplace(candidate.heap, (candidate.tenants.start_s(queue.tenant), next(self._tie_breakers), queue.tenant))

    def _remove_first_queue(self, line: _Line) -> None:
        candidate = line.heap[0].candidate
        _, _, tenant = candidate.heap[0]
        candidate.queues[tenant].popleft()
        if not candidate.queues[tenant]:
            del candidate.queues[tenant]
            heappop(candidate.heap)
        if not candidate.heap:
            del self._candidates[candidate.name]
            heappop(line.heap)
