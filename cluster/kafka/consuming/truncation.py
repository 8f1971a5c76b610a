"""Detects log truncation, which happens when a lagging broker becomes the leader of a partition.

New records then reuse the offsets of lost ones. Offsets alone cannot distinguish them from records that are read twice,
but the leader epoch can, because it only increases. A topic that was deleted and created again has no higher epoch.
It shows when the consumer returns to offset 0 without being asked to.
"""

from __future__ import annotations

from quorate.cluster.kafka.consuming.leader_epochs import UNKNOWN, LeaderEpochs
from quorate.cluster.values.log.records import PartitionId


class TruncationDetector:
    """Follows the leader epochs and offsets of the partitions that one consumer reads."""

    def __init__(self) -> None:
        self._seen: dict[PartitionId, tuple[int, int]] = {}  # the highest epoch, and the offset after the last record
        self._epochs: dict[PartitionId, LeaderEpochs] = {}
        self._sought: dict[PartitionId, int] = {}  # the offset of the last seek

    def sought(self, partition: PartitionId, offset: int) -> None:
        """Note a seek, after which the records from `offset` on may be read again."""
        self._sought[partition] = offset

    def is_truncated(self, partition: PartitionId, offset: int, epoch: int | None) -> bool:
        """Note the next record that was read. Return true once for each truncation."""
        if epoch is None or epoch < 0:  # the broker does not report epochs
            return False
        last_epoch, end = self._seen.get(partition, (epoch, offset))
        is_restarted = offset == 0 and self._sought.get(partition) != 0
        is_truncated = offset < end and (epoch > last_epoch or is_restarted)
        if is_truncated or epoch >= last_epoch:
            new_end = offset + 1 if is_truncated else max(end, offset + 1)
            self._seen[partition] = epoch, new_end
        if is_truncated or partition not in self._epochs:
            self._epochs[partition] = LeaderEpochs()
        self._epochs[partition].read(offset, epoch)
        return is_truncated

    def epoch_before(self, partition: PartitionId, offset: int) -> int:
        """Return the leader epoch to commit with `offset`."""
        epochs = self._epochs.get(partition)
        return UNKNOWN if epochs is None else epochs.before(offset)

    def forget(self, partition: PartitionId) -> None:
        self._seen.pop(partition, None)
        self._epochs.pop(partition, None)
        self._sought.pop(partition, None)
