"""Checks whether a newly assigned partition was truncated since its offset was committed.

Kafka can lose the end of a partition and then write new records at the same offsets. A consumer that resumes at an
offset committed before the truncation would skip those new records.

A committed offset carries the leader epoch of the record before it, so a truncation can be detected. The client library
does that, and rewinds to the truncation point, but only after an explicit seek. This module therefore looks at the
first record that is read from each newly assigned partition:

- If the record has the committed epoch, nothing was truncated.
- Otherwise the partition has had a new leader, and may have been truncated. The module seeks to the committed offset,
  which makes the library check, and drops the records that were already read. They are fetched again.

A partition that has no record at or after the committed offset is checked when its next record arrives.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition

from quorate.cluster.kafka.consuming.consumers import record_position
from quorate.cluster.values.log.records import PartitionId

REQUEST_TIMEOUT_S = 2.0  # timeout of the request for the committed offsets

_log = logging.getLogger(__name__)


class ResumeCheck:
    """Checks the newly assigned partitions of one consumer, in that consumer's thread.

    Attributes:
        unchecked: The assigned partitions from which `validated` has not yet returned a record.
    """

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self.unchecked: set[PartitionId] = set()

    def assigned(self, parts: Iterable[TopicPartition]) -> None:
        self.unchecked |= {(part.topic, part.partition) for part in parts}

    def revoked(self, parts: Iterable[TopicPartition]) -> None:
        self.unchecked -= {(part.topic, part.partition) for part in parts}

    def validated(self, messages: Sequence[Message]) -> Sequence[Message]:
        """Check the new partitions that appear in `messages`, and return the messages that are safe to process.

        If the check has to seek in a partition, that partition's messages are left out and will be fetched again.
        """
        if not self.unchecked:
            return messages
        firsts: dict[PartitionId, Message] = {}
        for message in messages:
            partition = record_position(message)[:2]  # without the offset
            if partition in self.unchecked:
                firsts.setdefault(partition, message)
        if not firsts:
            return messages
        rewound = self._rewind(firsts)
        return [message for message in messages if record_position(message)[:2] not in rewound]

    def _rewind(self, firsts: dict[PartitionId, Message]) -> set[PartitionId]:
        """Seek where needed, given the first record read from each new partition. Return the rewound partitions."""
        rewound: set[PartitionId] = set()
        try:
            committed = self._consumer.committed(
                [TopicPartition(*partition) for partition in firsts], timeout=REQUEST_TIMEOUT_S
            )
        except KafkaException as error:
            # The partitions stay unchecked. Seek back to their first records, so that the next read repeats the check.
            _log.warning("committed_places_unknown why=%s", error)
            return {
                partition for partition, first in firsts.items() if self._seek(TopicPartition(*record_position(first)))
            }
        for part in committed:
            partition = part.topic, part.partition
            self.unchecked.discard(partition)
            committed_epoch, first_epoch = part.leader_epoch, firsts[partition].leader_epoch()
            is_epoch_known = part.offset > 0 and committed_epoch is not None and committed_epoch >= 0
            if is_epoch_known and first_epoch != committed_epoch and self._seek(part):
                rewound.add(partition)
        return rewound

    def _seek(self, part: TopicPartition) -> bool:
        """Seek to the offset in `part`, and return whether that succeeded."""
        try:
            self._consumer.seek(part)
        except KafkaException as error:  # the partition is no longer assigned
            _log.info("place_not_sought", extra={"part": str(part), "error": str(error)})
            return False
        return True
