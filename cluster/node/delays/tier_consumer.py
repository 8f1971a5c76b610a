"""The Kafka consumer of the delay tiers. It reads assigned partitions and commits without joining its group.

Kafka refuses such commits while the group has members, as it does until the last node of an earlier version has left.
Kafka also expires the offsets of a group without members. So each offset is committed until Kafka confirms it, and
again periodically.

A delay tier is a Kafka topic in which every record waits equally long. `Delayer` is the thread that releases delayed
tasks when they are due.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Collection, Sequence

from confluent_kafka import KafkaError, KafkaException, Message, TopicPartition

from quorate.cluster.kafka.consuming.consumers import assigned_consumer
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.consuming.resume_check import ResumeCheck
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.log.records import PartitionId
from quorate.cluster.values.log.topics import delay_group, delay_topics

FETCH_RECORDS_MAX = 1000
KAFKA_TIMEOUT_S = 1.0
REFRESH_EVERY_S = 60.0  # an operator may add partitions
RETRY_S = 0.5
COMMIT_TIMEOUT_S = 10.0  # after this, a commit counts as lost
RENEW_EVERY_S = 600.0
WARN_EVERY_S = 60.0
OFFSETS_UNKNOWN = "Failed to fetch committed offset"  # the client library has no error code for this
PROPERTIES = {
    "auto.offset.reset": "earliest",  # `TruncationDetector` detects a truncated log
    # Partitions are paused often, which discards what was read ahead.
    "queued.min.messages": 10_000,
    "queued.max.messages.kbytes": 1_024,
    "max.partition.fetch.bytes": 131_072,
    # A resumed partition waits for the fetch in progress, and a record leaves its tier at least 0.9 s before it is due.
    "fetch.wait.max.ms": 400,
}

_log = logging.getLogger(__name__)


class TierConsumer:
    """Reads the tiers for `Delayer`. Not thread-safe. `counts` has each tier's partition count, once it is known."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str, name: str) -> None:
        overrides = {"client.id": name, "on_commit": self._on_commit}
        self._consumer = assigned_consumer(kafka, delay_group(prefix), PROPERTIES | overrides)
        self._topics = list(delay_topics(prefix))
        self._resumed, self.errors = ResumeCheck(self._consumer), ReaderErrors("delay")
        self.counts: dict[str, int] = {}
        self._assigned: set[PartitionId] = set()
        self._offsets: dict[PartitionId, TopicPartition] = {}
        self._unconfirmed: set[PartitionId] = set()
        self._refresh_at = self._commit_at = self._warn_at = 0.0
        self._renew_at = time.monotonic() + RENEW_EVERY_S
        self._reassign_at = math.inf
        self.close = self._consumer.close

    def refresh_counts(self) -> bool:
        """Refresh `counts` if that is due, and return whether they changed."""
        if time.monotonic() < self._refresh_at:
            return False
        try:
            found = self._consumer.list_topics(timeout=KAFKA_TIMEOUT_S).topics
        except KafkaException:
            found = {}
        known = {name: len(found[name].partitions) for name in self._topics if name in found and found[name].partitions}
        before, self.counts = self.counts, self.counts | known
        self._refresh_at = time.monotonic() + (REFRESH_EVERY_S if len(self.counts) == len(self._topics) else RETRY_S)
        return self.counts != before

    def assign(self, partitions: Collection[PartitionId]) -> None:
        """Start reading these partitions at their committed offsets."""
        parts = [TopicPartition(*each) for each in partitions]
        self._assigned.update(partitions)
        self._resumed.assigned(parts)
        self._consumer.incremental_assign(parts)

    def unassign(self, partitions: Collection[PartitionId]) -> None:
        """Stop reading and committing these partitions."""
        parts = [TopicPartition(*each) for each in partitions]
        self._assigned.difference_update(partitions)
        self._unconfirmed.difference_update(partitions)
        self._offsets = {each: offset for each, offset in self._offsets.items() if each in self._assigned}
        self._resumed.revoked(parts)
        self._consumer.resume(parts)  # otherwise they would still be paused when they are assigned again
        self._consumer.incremental_unassign(parts)

    def pause(self, partition: PartitionId) -> None:
        self._consumer.pause([TopicPartition(*partition)])

    def resume(self, partition: PartitionId, offset: int) -> None:
        try:
            self._consumer.seek(TopicPartition(*partition, offset))
            self._consumer.resume([TopicPartition(*partition)])
        except KafkaException as error:  # `DelayFlow` asks again if no record arrives
            _log.info("delay_not_resumed", extra={"spot": str(partition), "error": str(error)})

    def poll(self, timeout_s: float) -> Message | None:
        """Wait for the next message."""
        if time.monotonic() >= self._reassign_at:
            self._reassign_unread()
        return self._consumer.poll(math.ceil(timeout_s * 1000) / 1000)  # the library rounds down to milliseconds

    def records(self, first: Message) -> Sequence[Message]:
        """Return the records among `first` and the messages that have been fetched after it."""
        messages = [first, *self._consumer.consume(FETCH_RECORDS_MAX - 1, 0)]
        records = self.errors.records(messages)
        if len(records) < len(messages) and any(OFFSETS_UNKNOWN in str(message.error()) for message in messages):
            self._reassign_at = min(self._reassign_at, time.monotonic() + RETRY_S)
        return self._resumed.validated(records)

    def _reassign_unread(self) -> None:
        """Assign the partitions again that have delivered no record yet.

        If the client library's query for a partition's committed offset fails, for example while the group's
        coordinator moves, the library neither repeats the query nor reads the partition.
        """
        self._reassign_at = math.inf
        if parts := [TopicPartition(*each) for each in self._resumed.unchecked]:
            self._consumer.incremental_unassign(parts)
            self._consumer.incremental_assign(parts)

    def store(self, partition: PartitionId, offset: int, leader_epoch: int) -> None:
        """Set the offset that `commit` sends for an assigned partition."""
        self._offsets[partition] = TopicPartition(*partition, offset, leader_epoch=leader_epoch)
        self._unconfirmed.add(partition)

    def unconfirmed(self) -> set[int]:
        """Return the partition numbers with a stored offset that Kafka has not confirmed."""
        return {number for _, number in self._unconfirmed}

    def commit(self) -> None:
        """Send the unconfirmed offsets, unless a commit is in progress or has just failed."""
        now = time.monotonic()
        try:
            if now >= self._renew_at:
                self._renew_at = now + RENEW_EVERY_S
                self._renew()
            if self._unconfirmed and now >= self._commit_at:
                self._commit_at = now + COMMIT_TIMEOUT_S
                self._consumer.commit(offsets=[self._offsets[each] for each in self._unconfirmed], asynchronous=True)
        except KafkaException as error:
            self._on_commit(error.args[0], [])

    def _renew(self) -> None:
        """Have all offsets committed again, including those of idle partitions, so that Kafka does not expire them."""
        self._unconfirmed.update(self._offsets)
        if idle := [TopicPartition(*each) for each in self._assigned - self._offsets.keys()]:
            for part in self._consumer.committed(idle, timeout=KAFKA_TIMEOUT_S):
                if part.offset >= 0:
                    epoch = -1 if part.leader_epoch is None else part.leader_epoch
                    self.store((part.topic, part.partition), part.offset, epoch)

    def _on_commit(self, error: KafkaError | None, parts: list[TopicPartition]) -> None:
        """Note which offsets Kafka has confirmed, and set when the next commit may be sent."""
        for part in parts:
            stored = self._offsets.get((part.topic, part.partition))
            if error is None and part.error is None and stored is not None and stored.offset == part.offset:
                self._unconfirmed.discard((part.topic, part.partition))
        now, error = time.monotonic(), error or next((part.error for part in parts if part.error), None)
        self._commit_at = now if error is None else now + RETRY_S
        if error is not None and now >= self._warn_at:
            self._warn_at = now + WARN_EVERY_S
            _log.warning("delay_offsets_not_committed why=%s: retrying", error.name())
