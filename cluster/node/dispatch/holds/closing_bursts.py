"""Counts the debounced tasks that were chosen, while the ledger closes their bursts, which takes one round trip.

Such a task counts as taken, like one whose loan or permit has been requested. It keeps its worker slot and its part of
the limits, and it starts before the dispatcher chooses again. Otherwise the same slot would be offered to every other
queue meanwhile, and each would close a burst that could have gone on merging submits.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.holds.limiting import FreeUnits
from quorate.cluster.node.dispatch.instructions import Slots
from quorate.cluster.node.ordering.burst_closing import BurstClosing
from quorate.cluster.node.permits.needs import Need
from quorate.cluster.values.log.queues import QueueId


class ClosingBursts(Hold):
    def __init__(self, closing: BurstClosing, free_units: FreeUnits) -> None:
        self._closing = closing
        self._free_units = free_units
        self._wall_ms = 0  # at the last `begin_round`

    def __len__(self) -> int:
        return len(self._closing)

    def reason(self, queue: QueueId) -> None:
        """Return None, because the wait lasts only for the round trip."""

    def blocks(self, queue: QueueId) -> bool:
        """Return whether the bursts that are being closed need all that is left of a limit that the tenants share."""
        if not (self._closing and self._closing.count(queue.handler)):
            return False
        return any(not need.tenant and units <= 0 for need, units in self._units_left(queue, self._wall_ms))

    def begin_round(self, slots: Slots, wall_ms: int) -> None:
        """Reserve a slot for each burst that is being closed."""
        self._wall_ms = wall_ms
        for queue, tasks in self._closing.by_queue.items():
            slots.reserve(queue.handler, queue.kind, tasks)

    def closable(self, queue: QueueId, wanted: int, wall_ms: int) -> int:
        """Return for how many of `wanted` further bursts the queue's limits have units left."""
        if not (queue.ordered and self._closing.count(queue.handler)):
            return wanted
        return min([wanted, *(units for _, units in self._units_left(queue, wall_ms))])

    def _units_left(self, queue: QueueId, wall_ms: int) -> Iterator[tuple[Need, int]]:
        for need, free in self._free_units(queue, wall_ms):
            yield need, free - self._closing.count(queue.handler, need.tenant or None)
