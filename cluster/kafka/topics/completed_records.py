"""Decides which committed records may be deleted, so that Kafka's disks do not fill up.

The task of a committed record has been marked as executed or written elsewhere. The record is still kept for some
minutes, so that operators can inspect recent tasks.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from quorate.cluster.values.log.records import PartitionId

KEPT_S = 600.0
SAMPLE_EVERY_S = 30.0


class CompletedRecords:
    """Remembers past commits. `kept_s` is how long a record is kept after its offset was committed."""

    def __init__(self, kept_s: float = KEPT_S) -> None:
        self._kept_s = kept_s
        self._every_s = min(SAMPLE_EVERY_S, kept_s / 2)
        # The committed offsets at earlier times, oldest first, and the offsets that `committed` has already returned.
        self._samples: deque[tuple[float, Mapping[PartitionId, int]]] = deque()
        self._deleted: dict[PartitionId, int] = {}

    def forget(self) -> None:
        """Forget all commits, because a topic was replaced."""
        self._samples.clear()
        self._deleted.clear()

    def committed(self, offsets: Mapping[PartitionId, int], now: float) -> dict[PartitionId, int]:
        """Note the committed `offsets`, and return by partition the offset below which records may now be deleted."""
        if self._samples and now - self._samples[-1][0] < self._every_s:
            return {}
        self._samples.append((now, offsets))
        # Find the newest sample that is at least `kept_s` old.
        old: Mapping[PartitionId, int] = {}
        while self._samples[0][0] <= now - self._kept_s:
            old = self._samples.popleft()[1]
        # A committed offset goes back after a truncation, and the records above it are then new ones.
        safe = {partition: min(offset, offsets.get(partition, offset)) for partition, offset in old.items()}
        fresh = {partition: offset for partition, offset in safe.items() if offset > self._deleted.get(partition, 0)}
        self._deleted.update(fresh)
        return fresh
