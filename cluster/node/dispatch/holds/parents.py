"""Keeps the *waiting parents* of one tenant, running tasks that wait for other tasks, from taking all workers.

Each of them occupies a process or a thread. A tenant may have as many as remain free of `PARENTS_MAX`, so the first
tenant gets half of that number, and there is always room for another.
"""

from __future__ import annotations

from collections import Counter

from quorate.cluster.node.dispatch.holds.available_tasks import AvailableTasks
from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.holds.limiting import FreeUnits
from quorate.cluster.node.dispatch.instructions import NodeState
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Cause, Reason

PARENTS_MAX = 128  # a pool lends out 64 slots, and has at most 64 processes for I/O-bound tasks


class Parents(Hold):
    """Holds back a tenant's tasks of the handlers whose tasks are waiting. Those of its other handlers may start."""

    def __init__(self, available: AvailableTasks, free_units: FreeUnits, node: NodeState) -> None:
        self._available = available
        self._free_units = free_units
        self._node = node
        self._full: dict[tuple[str, str], int] = {}  # by handler and tenant, the tenant's number of waiting parents
        self._held: dict[QueueId, None] = {}

    def reason(self, queue: QueueId) -> Reason | None:
        if (count := self._full.get((queue.handler, queue.tenant))) is None:
            return None
        text = f"{count} tasks of their tenant occupy workers of node {self._node.name} while they wait for other tasks"
        return Reason(Cause.PARENTS, text)

    def blocks(self, queue: QueueId) -> bool:
        return False  # the handler's other tenants may start

    def allow(self, queue: QueueId, wanted: int, now: float, wall_ms: int) -> int:
        if (queue.handler, queue.tenant) not in self._full:
            return wanted
        self._held[queue] = None
        self._available.held_back(queue)
        return 0

    def explain(self, queue: QueueId, wall_ms: int) -> Reason | None:
        """Also report the waiting parents that hold a concurrency limit which the queue's tasks need."""
        parents = self._node.waiting_parents()
        for need, free in self._free_units(queue, wall_ms) if parents else ():
            holders = [key for key in parents if self._node.permits.holds(key, need)]
            if holders and not need.limit.per and free < 1:
                more = f" and {len(holders) - 1} more" if len(holders) > 1 else ""
                text = (
                    f"{need.name} is held by task {min(holders)}{more} on node {self._node.name} during a wait for other "
                    "tasks, which is a deadlock if this task is one of those"
                )
                return Reason(Cause.PARENTS, text)
        return self.reason(queue)

    def poll(self, now: float, wall_ms: int) -> None:
        if not ((queues := self._node.waiting_parents().values()) or self._full):
            return
        counts, free = Counter(queue.tenant for queue in queues), PARENTS_MAX - len(queues)
        self._full = {
            (queue.handler, queue.tenant): counts[queue.tenant]
            for queue in queues
            if queue.tenant and counts[queue.tenant] >= free
        }
        for queue in [queue for queue in self._held if (queue.handler, queue.tenant) not in self._full]:
            del self._held[queue]
            self._available.wake([queue])
