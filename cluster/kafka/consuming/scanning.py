"""Reads the Kafka partitions that this node owns, and passes their records to the inbox of the dispatching thread.

This reading, the *scan*, works together with the *keeper* thread in `log_scanner.py`:

1. The keeper *opens* a partition: it looks up where to start, and adds an `OwnedLog` (`log` below) to `OwnedLogs`.
2. The scan assigns the partition to its consumer, and passes the records on.
3. If Kafka turns out to have truncated the partition, the scan closes it, and the keeper opens it again.

The keeper also writes checkpoints into the partition. Its commits may refer to a checkpoint only after the scan has
read that checkpoint back.

While the inbox is full, the consumer is not polled, so the client library stops at its read-ahead limit. Each fetch
takes a bounded share of every partition, so a large backlog does not starve the other partitions.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from quorate.backoff import Backoff
from quorate.cluster.kafka.access.clients import next_messages
from quorate.cluster.kafka.consuming.fetch_pauses import FetchPauses
from quorate.cluster.kafka.consuming.leader_epochs import UNKNOWN
from quorate.cluster.kafka.consuming.opening import epoch_of
from quorate.cluster.kafka.consuming.owned_logs import OwnedLog, OwnedLogs
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.consuming.rereading import columns_of
from quorate.cluster.values.formats.log_record import checkpoint_bytes, group_records
from quorate.cluster.values.log.log_events import LogInbox, Scanned
from quorate.cluster.values.log.records import PartitionId

SCAN_PROPERTIES = {
    "fetch.wait.max.ms": 200,  # short, because a new partition is not fetched until the current fetch has returned
    "queued.min.messages": 20_000,
    "queued.max.messages.kbytes": 8_192,
}
POLL_S = 0.1  # short, because a poll returns early for a record, but not for a newly opened partition
IDLE_S = 1.0
METADATA_S = 0.25
FULL_INBOX_WAIT = Backoff(0.002, 0.05)
MISSING = {KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_TOPIC, KafkaError._UNKNOWN_PARTITION}


class Scan:
    """Turns the consumer's records into `Scanned` events.

    Attributes:
        wake: Set this when a partition has been opened.
        pauses: Lets the scan fall behind the records that the index already has; see `own_writes.py`.
        missing: Set when Kafka reports that a topic does not exist.
        records: The number of records scanned so far.
    """

    def __init__(
        self,
        owned: OwnedLogs,
        inbox: LogInbox,
        errors: ReaderErrors,
        changed: Callable[[], None],
        may_pause: Callable[[], bool],
    ) -> None:
        """`changed()` wakes the keeper. It is called when there may be a partition to open or an offset to commit."""
        self._owned = owned
        self._inbox = inbox
        self._errors = errors
        self._changed = changed
        self._assigned: Mapping[PartitionId, OwnedLog] = {}
        self._full_inbox_waits = 0
        self.wake = threading.Event()
        self.pauses = FetchPauses(self.wake, may_pause)
        self.missing = threading.Event()
        self.records = 0

    def step(self, consumer: Consumer) -> None:
        """Follow changes of ownership, and read one batch. Wait if there is no partition or the inbox is full."""
        self.wake.clear()
        self._follow_ownership(consumer)
        if not self._assigned:
            self._handle(consumer.consume(100, 0))  # without partitions, this serves to collect errors
            self.wake.wait(IDLE_S)
        elif self._inbox.has_room():
            self._full_inbox_waits = 0
            self._handle(messages := next_messages(consumer, POLL_S))
            self.pauses.wait(consumer, messages)
        else:
            self.pauses.hurry()
            self.wake.wait(FULL_INBOX_WAIT.after(self._full_inbox_waits))
            self._full_inbox_waits += 1

    def forget_consumer(self) -> None:
        """Prepare for a new consumer, which continues each open partition where the old one stopped."""
        for log in self._assigned.values():
            if log.unverified_offset is None:
                log.unverified_offset = log.position - 1
        self._assigned = {}

    def _follow_ownership(self, consumer: Consumer) -> None:
        """Make the consumer's assignment match the open partitions."""
        old, new = self._assigned, self._owned.logs
        if new is not old:
            if gone := [TopicPartition(*key) for key, log in old.items() if new.get(key) is not log]:
                consumer.incremental_unassign(gone)
            # Without a topic's metadata, librdkafka would not fetch until its next check of all topics, once a second.
            for topic in {topic for topic, _ in new} - {topic for topic, _ in old}:
                with suppress(KafkaException):
                    consumer.list_topics(topic, timeout=METADATA_S)
            if added := [log for key, log in new.items() if old.get(key) is not log]:
                consumer.incremental_assign([TopicPartition(*log.id, log.unverified_offset or 0) for log in added])
            self._assigned = new
            self.pauses.hurry()

    def _handle(self, messages: Sequence[Message]) -> None:
        """Deliver the records among `messages`, one batch per partition, and then handle the errors among them."""
        if not messages:
            return
        errors: list[Message] = []
        if any(error is not None for error in map(Message.error, messages)):
            errors = [message for message in messages if message.error() is not None]
            messages = [message for message in messages if message.error() is None]
        batches: dict[Any, list[Message]] = {}
        for topic, of_topic in groupby(messages, Message.topic):
            for number, run in groupby(of_topic, Message.partition):
                batches.setdefault((topic, number), []).extend(run)
        for partition, records in batches.items():
            if (log := self._assigned.get(partition)) is not None:
                self._errors.clear()
                self._deliver(log, records)
        for message in errors:
            self._handle_error(message)

    def _deliver(self, log: OwnedLog, records: list[Message]) -> None:
        """Pass on one partition's records, or reopen the partition if Kafka has truncated it.

        To detect a truncation, the first fetch overlaps by one record. To continue at offset 100 (`log.position`), it
        starts at 99 (`log.unverified_offset`). If record 99 has a newer leader epoch than any seen so far, Kafka has
        replaced it. Any other record below `log.position` also shows a truncation.
        """
        saved = log.saved  # the state of the partition's commits and checkpoints
        first, last_epoch = records[0], epoch_of(records[-1])
        if (first.offset() or 0) < log.position:
            is_replaced = saved.leader_epoch != UNKNOWN and epoch_of(first) > saved.leader_epoch
            if first.offset() != log.unverified_offset or is_replaced:
                return self.reopen(log)
            del records[0]  # the overlap, which was already read
        log.unverified_offset = None
        saved.leader_epoch = max(saved.leader_epoch, last_epoch)
        if records:
            offsets, keys, values = columns_of(records)
            log.position = offsets[-1] + 1
            self.records += len(offsets)
            groups = group_records(offsets, keys, values)
            has_others = sum(len(group.offsets) for group in groups) < len(offsets)
            stored_ms, size = records[0].timestamp()[1], checkpoint_bytes(values) if has_others else 0
            self._owned.deliver(log, Scanned(log.partition, groups, log.position, stored_ms, size))
            if has_others:  # they may be checkpoints that a commit is waiting for
                saved.scanned(offsets, values)
                self._changed()

    def _handle_error(self, message: Message) -> None:
        error = message.error()
        assert error is not None
        if error.code() in (KafkaError._AUTO_OFFSET_RESET, KafkaError._LOG_TRUNCATION):
            for (topic, number), log in self._assigned.items():
                if number == message.partition() and message.topic() in (topic, None):
                    self.reopen(log)
        elif error.code() in MISSING:
            self.missing.set()
            self._changed()
        else:
            self._errors.add(error)

    def reopen(self, log: OwnedLog) -> None:
        """Close a partition that may have been truncated, and wake the keeper to open it again."""
        self._owned.close(log, is_truncated=True)
        self._changed()
