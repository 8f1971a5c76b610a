"""Finds out where this node starts to read a partition that it has just been given.

Reading normally starts at the committed offset. Three things can change that:

- The previous owner may have left a checkpoint, which covers the offsets below some position. Reading then starts at
  that position. The commit's metadata holds a *pointer* to the checkpoint.
- Kafka may have truncated the log in a leader change, and stored new records below the committed offset. Reading must
  then start at the first of them. A commit carries the highest leader epoch that its writer had read, and the new
  leader has a higher one, so the new records are those whose epoch is higher than the commit's.
- The commit may be for a deleted topic with the same name, which its *stamp* shows (`commit_stamp.py`). Reading then
  starts at the first retained offset. So it does if the commit lies beyond the end of the log and no truncation
  explains that, or if the records that would verify the commit cannot be read in time.
"""

from __future__ import annotations

import logging
import time
from bisect import bisect_right
from collections.abc import Sequence
from typing import NamedTuple

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, KafkaError, KafkaException, Message, TopicPartition

from quorate.cluster.kafka.consuming.leader_epochs import UNKNOWN
from quorate.cluster.kafka.consuming.rereading import RangeReader
from quorate.cluster.kafka.queries.group_offsets import raise_partition_errors
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.checkpoint import Checkpoint, Pointer, find_checkpoint, parse_pointer
from quorate.cluster.values.formats.commit_stamp import is_for_another_topic
from quorate.cluster.values.formats.log_record import is_checkpoint
from quorate.cluster.values.log.records import PartitionId

REQUEST_TIMEOUT_S = 4.0
CHECKPOINT_S = 15.0  # the timeout for reading a checkpoint

_log = logging.getLogger(__name__)


class Opening(NamedTuple):
    """Where to start reading a partition, and the bounds of its log.

    Without a checkpoint, reading begins at `start`. A checkpoint already lists the unfinished offsets from `start` up
    to its own position, so reading begins there instead. `position` is the right offset in both cases.

    Attributes:
        low: The first retained offset.
        start: The oldest offset that may be unfinished. This is normally the committed offset.
        end: The end of the log.
        leader_epoch: The leader epoch of the commit or of the checkpoint, whichever is higher. A record below
            `position` with a still higher epoch shows that the log was truncated.
        checkpoint: The checkpoint to start from, if any.
        pointer: Where that checkpoint is stored.
        stamp: The stamp of the topic to which these offsets refer.
    """

    low: int
    start: int
    end: int
    leader_epoch: int
    checkpoint: Checkpoint | None = None
    pointer: Pointer | None = None
    stamp: int | None = None

    @property
    def position(self) -> int:
        """The first offset to scan."""
        return self.start if self.checkpoint is None else self.checkpoint.position


def epoch_of(item: Message | TopicPartition) -> int:
    """Return the leader epoch of a record or a commit, or `UNKNOWN` (-1) if it has none."""
    epoch = item.leader_epoch if isinstance(item, TopicPartition) else item.leader_epoch()
    return UNKNOWN if epoch is None else epoch


class Opener:
    """Reads the `Opening` of partitions.

    `consumer` must belong to the group that has the commits, and be configured for reading short ranges of offsets
    (`RANGE_PROPERTIES` in `rereading.py`). Call `open` only from the thread that uses that consumer.
    """

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._ranges = RangeReader(consumer)

    def open(
        self, topic: str, numbers: Sequence[int], *, may_be_truncated: bool, stamp: int | None = None
    ) -> dict[int, Opening]:
        """Return the `Opening` of each partition of `topic` in `numbers`, by partition number. Raises `KafkaException`.

        The search for a truncation is made only if `may_be_truncated` is set, or if the log ends before the committed
        offset. Any other truncation is noticed later, when the partition is read (`scanning.py`).
        `stamp` is the topic's current stamp.
        """
        partitions = [TopicPartition(topic, number) for number in numbers]
        commits = _by_number(self._consumer.committed(partitions, timeout=REQUEST_TIMEOUT_S))
        lows, ends = self._offsets(topic, numbers, OFFSET_BEGINNING), self._offsets(topic, numbers, OFFSET_END)
        openings: dict[int, Opening] = {}
        for each in numbers:
            try:
                openings[each] = self._open(commits[each], lows[each], ends[each], may_be_truncated, stamp)
            except KafkaException as error:
                if error.args[0].code() != KafkaError._TIMED_OUT:
                    raise
                # If the broker still answers, it is too slow with old records, for example from tiered storage. The
                # scan waits longer for them.
                self._ranges.release()
                self._offsets(topic, [each], OFFSET_END)
                openings[each] = _from_the_beginning(commits[each], lows[each], ends[each], stamp)
            finally:
                self._ranges.release()
        return openings

    def _open(self, commit: TopicPartition, low: int, end: int, may_be_truncated: bool, stamp: int | None) -> Opening:
        """Return the `Opening` of one partition: first correct for a truncation, then read the checkpoint."""
        partition, epoch = (commit.topic, commit.partition), epoch_of(commit)
        if is_for_another_topic(commit.metadata, stamp):
            return _from_the_beginning(commit, low, end, stamp)
        start = max(low, commit.offset)
        if may_be_truncated or start > end:
            # Epochs only rise, so bisect for the first record with a higher epoch than the commit.
            offsets = range(low, min(start, end))
            start = low + bisect_right(offsets, epoch, key=lambda offset: self._epoch_at(partition, offset, end))
            if start == end < commit.offset:
                return _from_the_beginning(commit, low, end, stamp)
            if start < commit.offset:
                _log.warning(
                    "log_truncated topic=%s partition=%d committed=%d start=%d", *partition, commit.offset, start
                )
        opening, pointer = Opening(low, start, end, epoch, stamp=stamp), parse_pointer(commit.metadata or "")
        # A checkpoint is useless if it is behind the start, or if its records are no longer in the log.
        if pointer is None or pointer.position <= start or pointer.stop > end:
            return opening
        records = self._ranges.read(partition, pointer.first, pointer.stop, time.monotonic() + CHECKPOINT_S)
        checkpoint_records = [record for record in records if is_checkpoint(record.value())]
        try:
            checkpoint = find_checkpoint(pointer, [record.value() or b"" for record in checkpoint_records], start)
        except RecordError as error:
            _log.warning("checkpoint_ignored topic=%s partition=%d why=%s", *partition, error)
            return opening
        return Opening(low, start, end, max(epoch, epoch_of(checkpoint_records[0])), checkpoint, pointer, stamp)

    def _epoch_at(self, partition: PartitionId, offset: int, end: int) -> int:
        """Return the leader epoch of the record at `offset`, or 0 if it has none.

        The result is never `UNKNOWN` (-1). If the commit's epoch is unknown, every record therefore counts as newer,
        and the search for a truncation ends at the first retained offset.
        """
        record = next(self._ranges.read(partition, offset, end, time.monotonic() + REQUEST_TIMEOUT_S), None)
        if record is None:
            raise KafkaException(KafkaError(KafkaError.OFFSET_NOT_AVAILABLE))
        return max(0, epoch_of(record))

    def _offsets(self, topic: str, numbers: Sequence[int], which: int) -> dict[int, int]:
        """Return each partition's first or end offset. `which` is `OFFSET_BEGINNING` or `OFFSET_END`."""
        request = [TopicPartition(topic, number, which) for number in numbers]
        found = _by_number(self._consumer.offsets_for_times(request, timeout=REQUEST_TIMEOUT_S))
        if any(part.offset < 0 for part in found.values()):
            raise KafkaException(KafkaError(KafkaError.OFFSET_NOT_AVAILABLE))
        return {number: part.offset for number, part in found.items()}


def _from_the_beginning(commit: TopicPartition, low: int, end: int, stamp: int | None) -> Opening:
    """Return the `Opening` of a partition whose commit cannot be trusted."""
    _log.warning("commit_ignored topic=%s partition=%d committed=%d", commit.topic, commit.partition, commit.offset)
    return Opening(low, low, end, UNKNOWN, stamp=stamp)


def _by_number(parts: Sequence[TopicPartition]) -> dict[int, TopicPartition]:
    raise_partition_errors(parts)
    return {part.partition: part for part in parts}
