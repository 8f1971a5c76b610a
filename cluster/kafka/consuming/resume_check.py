"""Checks whether a newly assigned partition was truncated since its offset was committed.

A committed offset carries the leader epoch of the record before it. The client library compares that epoch with the log
only after an explicit seek, and then rewinds to the truncation point. If the first record that is read has the
committed epoch, nothing is missing; otherwise this module seeks. If the log has grown back to exactly the committed
offset, its next record reveals the truncation.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition

from quorate.cluster.kafka.writing.producer import record_position

ASK_S = 2.0
PartitionRef = tuple[str, int]  # topic, partition

_log = logging.getLogger(__name__)


class ResumeCheck:
    """Checks the newly assigned partitions of one consumer, in that consumer's thread.

    Attributes:
        unchecked: The assigned partitions from which `validated` has not yet returned a record.
    """

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self.unchecked: set[PartitionRef] = set()

    def assigned(self, parts: Iterable[TopicPartition]) -> None:
        self.unchecked |= {(part.topic, part.partition) for part in parts}

    def revoked(self, parts: Iterable[TopicPartition]) -> None:
        self.unchecked -= {(part.topic, part.partition) for part in parts}

    def validated(self, messages: Sequence[Message]) -> Sequence[Message]:
        """Return `messages` without those of partitions that were rewound, for validation or after a failed request."""
        if not self.unchecked:
            return messages
        firsts: dict[PartitionRef, Message] = {}
        for message in messages:
            partition_ref = record_position(message)[:2]  # without the offset
            if partition_ref in self.unchecked:
                firsts.setdefault(partition_ref, message)
        if not firsts:
            return messages
        rewound = self._rewind(firsts)
        return [message for message in messages if record_position(message)[:2] not in rewound]

    def _rewind(self, firsts: dict[PartitionRef, Message]) -> set[PartitionRef]:
        """Seek where needed, given the first record read from each new partition. Return the rewound partitions."""
        rewound: set[PartitionRef] = set()
        try:
            committed = self._consumer.committed(
                [TopicPartition(*partition_ref) for partition_ref in firsts], timeout=ASK_S
            )
        except KafkaException as error:
            # Read the first records again, so that the check is repeated.
            _log.warning("committed_places_unknown why=%s", error)
            return {
                partition_ref
                for partition_ref, first in firsts.items()
                if self._seek(TopicPartition(*record_position(first)))
            }
        for part in committed:
            partition_ref = part.topic, part.partition
            self.unchecked.discard(partition_ref)
            epoch, first_epoch = part.leader_epoch, firsts[partition_ref].leader_epoch()
            if part.offset > 0 and epoch is not None and epoch >= 0 and first_epoch != epoch and self._seek(part):
                rewound.add(partition_ref)
        return rewound

    def _seek(self, part: TopicPartition) -> bool:
        try:
            self._consumer.seek(part)
        except KafkaException as error:  # the partition is no longer assigned
            _log.info("place_not_sought", extra={"part": str(part), "error": str(error)})
            return False
        return True
