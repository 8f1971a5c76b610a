"""Decides which committed records may be deleted, so that Kafka's disks do not fill up (pure).

The task of a committed record has been marked as executed or written elsewhere. The record is still kept for some
minutes, so that operators can inspect recent tasks.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

KEPT_S = 600.0
LOOK_EVERY_S = 30.0

PartitionRef = tuple[str, int]  # topic, partition


class CompletedRecords:
    """Remembers past commits. `kept_s` is how long a record is kept after its offset was committed."""

    def __init__(self, kept_s: float = KEPT_S) -> None:
        self._kept_s, self._every_s = kept_s, min(LOOK_EVERY_S, kept_s / 2)
        self._looks: deque[tuple[float, Mapping[PartitionRef, int]]] = deque()
        self._deleted: dict[PartitionRef, int] = {}

    def committed(self, offsets: Mapping[PartitionRef, int], now: float) -> dict[PartitionRef, int]:
        """Note the committed `offsets`, and return by partition the offset below which records may now be deleted."""
        if self._looks and now - self._looks[-1][0] < self._every_s:
            return {}
        self._looks.append((now, offsets))
        old: Mapping[PartitionRef, int] = {}
        while self._looks[0][0] <= now - self._kept_s:
            old = self._looks.popleft()[1]
        # A committed offset goes back after a truncation, and the records above it are then new ones.
        sure = {place: min(offset, offsets.get(place, offset)) for place, offset in old.items()}
        fresh = {place: offset for place, offset in sure.items() if offset > self._deleted.get(place, 0)}
        self._deleted.update(fresh)
        return fresh
