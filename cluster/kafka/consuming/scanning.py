"""The scan: reads the owned partitions to their ends, and passes their records to the dispatching thread's inbox.

While the inbox is full, the consumer is not polled, so the client library stops at its read-ahead limit. Each fetch
takes a bounded share of every partition, so a large backlog does not starve the other partitions.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from itertools import groupby
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition

from quorate.cluster.kafka.consuming.leader_epochs import UNKNOWN
from quorate.cluster.kafka.consuming.opening import epoch_of
from quorate.cluster.kafka.consuming.owned_logs import OwnedLog, OwnedLogs
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.consuming.rereading import columns_of, next_messages
from quorate.cluster.values.formats.log_record import group_records
from quorate.cluster.values.log.log_events import LogInbox, Scanned
from quorate.cluster.values.log.records import PartitionId

SCAN_PROPERTIES = {
    "fetch.wait.max.ms": 100,  # the first fetch of a new partition waits for the one that is in flight
    "queued.min.messages": 20_000,
    "queued.max.messages.kbytes": 8_192,
}
POLL_S = 0.05  # a record ends the wait immediately, but a newly opened partition does not
IDLE_S = 1.0
BACKOFF_S = 0.002, 0.05  # the first and the longest wait
MISSING = {KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_TOPIC, KafkaError._UNKNOWN_PARTITION}


class Scan:
    """Turns the consumer's records into `Scanned` events.

    Attributes:
        wake: Set this when a partition has been opened.
        missing: Set when Kafka reports that a topic does not exist.
        records: The number of records scanned so far.
    """

    def __init__(self, owned: OwnedLogs, inbox: LogInbox, errors: ReaderErrors, changed: Callable[[], None]) -> None:
        """`changed()` is called when a partition has to be opened again or has a new commit."""
        self._owned, self._inbox, self._errors, self._changed = owned, inbox, errors, changed
        self._assigned: Mapping[PartitionId, OwnedLog] = {}
        self._backoff_s = BACKOFF_S[0]
        self.wake, self.missing = threading.Event(), threading.Event()
        self.records = 0

    def step(self, consumer: Consumer) -> None:
        """Follow changes of ownership, and read one batch. Wait if there is no partition or the inbox is full."""
        self.wake.clear()
        self._follow_ownership(consumer)
        if not self._assigned:
            self._handle(consumer.consume(100, 0))
            self.wake.wait(IDLE_S)
        elif self._inbox.has_room():
            self._backoff_s = BACKOFF_S[0]
            self._handle(next_messages(consumer, POLL_S))
        else:
            self.wake.wait(self._backoff_s)
            self._backoff_s = min(2 * self._backoff_s, BACKOFF_S[1])

    def _follow_ownership(self, consumer: Consumer) -> None:
        old, new = self._assigned, self._owned.logs
        if new is not old:
            if gone := [TopicPartition(*key) for key, log in old.items() if new.get(key) is not log]:
                consumer.incremental_unassign(gone)
            if added := [log for key, log in new.items() if old.get(key) is not log]:
                consumer.incremental_assign([TopicPartition(*log.id, log.anchor or 0) for log in added])
            self._assigned = new

    def _handle(self, messages: Sequence[Message]) -> None:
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
        """Pass on one partition's records, or reopen the partition if its log was truncated."""
        saved, first, last_epoch = log.saved, records[0], epoch_of(records[-1])
        # Fetching starts at the *anchor*, the last record that was already read. If it has a newer leader epoch now, or
        # if any other old offset appears, the log was truncated.
        if (first.offset() or 0) < log.position:
            is_replaced = saved.leader_epoch != UNKNOWN and epoch_of(first) > saved.leader_epoch
            if first.offset() != log.anchor or is_replaced:
                return self._reopen(log)
            del records[0]
        log.anchor = None
        saved.leader_epoch = max(saved.leader_epoch, last_epoch)
        if records:
            offsets, keys, values = columns_of(records)
            log.position = offsets[-1] + 1
            self.records += len(offsets)
            groups = [] if log.is_leaving else group_records(log.id[0], offsets, keys, values)
            self._owned.deliver(log, Scanned(log.partition, groups, log.position, records[0].timestamp()[1]))
            # Some records were not passed on as tasks. They may be this node's checkpoints, which the next commit can
            # name.
            if sum(len(group.offsets) for group in groups) < len(offsets):
                saved.scanned(offsets, values)
                self._changed()

    def _handle_error(self, message: Message) -> None:
        error = message.error()
        assert error is not None
        if error.code() in (KafkaError._AUTO_OFFSET_RESET, KafkaError._LOG_TRUNCATION):
            for (topic, number), log in self._assigned.items():
                if number == message.partition() and message.topic() in (topic, None):
                    self._reopen(log)
        elif error.code() in MISSING:
            self.missing.set()
            self._changed()
        else:
            self._errors.add(error)

    def _reopen(self, log: OwnedLog) -> None:
        self._owned.close(log, is_truncated=True)
        self._changed()
