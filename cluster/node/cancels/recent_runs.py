"""Remembers which tasks have recently run on this node, in case one of them turns out to have been cancelled.

The first run of an at-least-once task needs no claim, so a node with an outdated ledger can run a task that another
node has already marked as cancelled. That happens around a network partition, when both nodes read the task's Kafka
partition. The run may be over by the time the node learns of the cancellation, but the answer must still report it.
"""

from __future__ import annotations

from collections.abc import Iterable

from pyroaring import BitMap64

# A node with a valid lease has applied every entry that is older than a lease, and this is longer than a lease.
REMEMBERED_S = 30.0


class RecentRuns:
    """The keys of the ended runs, for one to two periods of `REMEMBERED_S` after their tasks were last in flight."""

    def __init__(self) -> None:
        self._newer = BitMap64()
        self._older = BitMap64()
        self._forget_at = 0.0

    def __contains__(self, key: int) -> bool:
        return key in self._newer or key in self._older

    def add(self, keys: Iterable[int]) -> None:
        self._newer.update(keys)

    def forget_old(self, in_flight: Iterable[int], now: float) -> None:
        """Forget the oldest runs if that is due. Call this only while the node has a valid lease."""
        if now >= self._forget_at:
            self._forget_at = now + REMEMBERED_S
            self._newer, self._older = BitMap64([key for key in in_flight if key in self]), self._newer
