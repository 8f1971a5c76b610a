"""Holds back the tasks that this node cannot take, whatever its workers could do. Other nodes may borrow them."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable

from quorate.cluster.node.counters import add_count
from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.instructions import NodeState
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Cause, Reason

HANDLER_IN_FLIGHT_MAX = 20_000

NO_HANDLER = Reason(Cause.NO_HANDLER, "no node has this handler")
NO_WORKER = Reason(Cause.NO_WORKER, "no worker that has this handler is connected")
DRAINED = Reason(Cause.NO_WORKER, "every node that has this handler is drained or shutting down")
NO_QUORUM = Reason(Cause.NO_QUORUM, "the nodes that have this handler cannot reach a quorum")


class Availability(Hold):
    """A node takes tasks only if it has their handler, is not drained, and reaches a quorum."""

    def __init__(self, node: NodeState) -> None:
        self._node = node

    def reason(self, queue: QueueId) -> Reason | None:
        if not self._node.can_run(queue):
            return NO_WORKER if self._node.is_for_workers(queue.handler) else NO_HANDLER
        if self._node.is_drained:
            return DRAINED
        return None if self._node.is_connected else NO_QUORUM


class InFlight(Hold):
    """Bounds the number and size of each handler's tasks in flight.

    A task is in flight from its delivery, or the request to borrow it, until it is completed or given back.
    """

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self._tasks: Counter[str] = Counter()  # by handler
        self._bytes_max = sys.maxsize  # for the bodies of all tasks in flight
        self._bytes_left = sys.maxsize  # how many more bytes of bodies the current round may deliver
        self._bytes_taken: dict[str, int] = {}  # how many it has delivered, by handler

    def reason(self, queue: QueueId) -> Reason | None:
        if self._tasks[queue.handler] >= HANDLER_IN_FLIGHT_MAX:
            text = f"node {self._node.name} has the maximum of {HANDLER_IN_FLIGHT_MAX:,} of these tasks in flight"
        elif self.bytes_allowed(queue.handler) <= 0:
            text = f"the arguments of the tasks in flight on node {self._node.name} fill the memory reserved for them"
        else:
            return None
        return Reason(Cause.BUSY, text)

    @property
    def has_room(self) -> bool:
        """Whether more tasks that need no worker slot may be put in flight."""
        return self._tasks.total() < HANDLER_IN_FLIGHT_MAX

    def handlers(self) -> Iterable[str]:
        """Return the handlers that have tasks in flight."""
        return self._tasks.keys()

    def tasks_of(self, handler: str) -> int:
        return self._tasks[handler]

    def add(self, queue: QueueId, change: int) -> None:
        """Adjust the number of tasks in flight for the queue's handler."""
        add_count(self._tasks, queue.handler, change)

    def begin_round(self, bytes_free: int) -> None:
        self._bytes_left, self._bytes_taken = bytes_free, {}
        self._bytes_max = bytes_free + self._bytes_used()

    def poll(self, now: float, wall_ms: int) -> None:
        """Follow the tasks that have arrived or ended since the round."""
        self.begin_round(self._bytes_max - self._bytes_used())

    def _bytes_used(self) -> int:
        return sum(self._node.in_flight_bytes.values()) + self._node.unwritten_bytes

    def took(self, handler: str, size_bytes: int) -> None:
        self._bytes_left -= size_bytes
        self._bytes_taken[handler] = self._bytes_taken.get(handler, 0) + size_bytes

    def bytes_allowed(self, handler: str) -> int:
        """Return how many more bytes of bodies a handler may take. It must leave as many free as it has in flight."""
        in_flight_bytes = self._node.in_flight_bytes.get(handler, 0) + self._bytes_taken.get(handler, 0)
        return (self._bytes_left - in_flight_bytes + 1) // 2
