"""Detects log truncation, which happens when a lagging broker becomes the leader of a partition (pure).

New records then reuse the offsets of lost ones. Offsets alone cannot distinguish them from records that are read twice,
but the leader epoch can, because it only increases.
"""

from __future__ import annotations

from quorate.cluster.kafka.consuming.leader_epochs import UNKNOWN, LeaderEpochs

PartitionRef = tuple[str, int]  # topic, partition


class TruncationDetector:
    def __init__(self) -> None:
        self._seen: dict[PartitionRef, tuple[int, int]] = {}  # the highest epoch, and the offset after the last record
        self._epochs: dict[PartitionRef, LeaderEpochs] = {}

    def begin(self, place: PartitionRef, offset: int, epoch: int) -> None:
        """Start from the offset and epoch that the previous owner committed."""
        if offset > 0 and epoch >= 0:
            self._seen[place] = epoch, offset

    def is_truncated(self, place: PartitionRef, offset: int, epoch: int | None) -> bool:
        """Note the next record that was read. Return true once for each truncation."""
        if epoch is None or epoch < 0:  # the broker does not report epochs
            return False
        last_epoch, end = self._seen.get(place, (epoch, offset))
        is_truncated = epoch > last_epoch and offset < end
        if is_truncated or epoch >= last_epoch:
            self._seen[place] = epoch, offset + 1 if is_truncated else max(end, offset + 1)
        if is_truncated or place not in self._epochs:
            self._epochs[place] = LeaderEpochs()
        self._epochs[place].read(offset, epoch)
        return is_truncated

    def epoch_before(self, place: PartitionRef, offset: int) -> int:
        """Return the leader epoch to commit with `offset`."""
        epochs = self._epochs.get(place)
        return UNKNOWN if epochs is None else epochs.before(offset)

    def forget(self, place: PartitionRef) -> None:
        self._seen.pop(place, None)
        self._epochs.pop(place, None)
