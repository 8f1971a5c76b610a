"""Reads ranges of offsets from Kafka partitions.

A node keeps only some of its waiting tasks' records in memory. When it needs one of the others, it sends a `Reread`
request. `Rereader` reads the requested range on its own thread, and puts a `Fetched` answer into the node's inbox.

`RangeReader` does the reading, and is also used when a node opens a partition. A Kafka consumer fetches more than was
asked for, so `RangeReader` keeps these *read-ahead* records in case the next range starts among them.
"""

from __future__ import annotations

import contextlib
import logging
import queue
import time
from collections import deque
from collections.abc import Iterator, Sequence
from typing import cast

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from quorate.cluster.kafka.access.clients import next_messages
from quorate.cluster.kafka.access.problems import Action, KafkaProblems
from quorate.cluster.kafka.consuming.consumers import assigned_consumer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.log_record import group_records
from quorate.cluster.values.log.log_events import Fetched, LogInbox, Reread
from quorate.cluster.values.log.records import PartitionId
from quorate.cluster.watched_thread import Failed, OnDemandThread

RANGE_PROPERTIES = {
    "fetch.wait.max.ms": 5,  # short, because a new range cannot be fetched until the previous fetch has returned
    "max.partition.fetch.bytes": 262_144,  # a larger record is still returned
    "queued.min.messages": 2_000,
    "queued.max.messages.kbytes": 1_024,
    "enable.partition.eof": True,
}
# A broker without KIP-1018 uses the fetch wait as its timeout for tiered storage, and so returns no offloaded record
# within 5 ms. If a read times out although the broker answers other requests, the rereader uses this wait for a while.
PATIENT_PROPERTIES = {"fetch.wait.max.ms": 500}
PATIENT_S = 60.0
PROBE_TIMEOUT_S = 0.25
REQUESTS_MAX = 10_000  # further requests fail immediately
ANSWER_WITHIN_S = 3.0
UNASSIGN_AFTER_S = 0.5
CLOSE_AFTER_S = 10.0

_log = logging.getLogger(__name__)


def columns_of(records: Sequence[Message]) -> tuple[list[int], list[bytes], list[bytes]]:
    """Return the offsets, keys and values of records. A missing key or value becomes empty."""
    offsets = cast("list[int]", list(map(Message.offset, records)))
    keys, values = map(Message.key, records), map(Message.value, records)
    return offsets, [key or b"" for key in keys], [value or b"" for value in values]


class RangeReader:
    """Reads one range at a time with a consumer that has `RANGE_PROPERTIES`. For one thread.

    Attributes:
        position: Every record from the start of the current range up to this offset has been returned.
    """

    def __init__(self, consumer: Consumer) -> None:
        self.consumer = consumer
        self.position = 0
        self._partition: PartitionId | None = None
        self._ahead: deque[Message] = deque()  # fetched, but not returned yet

    def read(self, partition: PartitionId, first: int, stop: int, deadline: float) -> Iterator[Message]:
        """Yield the records in `[first, stop)`, up to the end of the partition.

        Raises:
            KafkaException: Kafka returned an error, or did not answer before `deadline` on the monotonic clock.
        """
        ahead = self._ahead
        # If the range starts within the read-ahead, the consumer can keep fetching. Otherwise it must be repositioned.
        fetched_up_to = max(self.position, ahead[-1].offset() or 0) if ahead else self.position
        reuses_fetch = partition == self._partition and self.position <= first <= fetched_up_to
        self.position = first
        if not reuses_fetch:
            self._assign(partition)
        while self.position < stop:
            if not ahead:
                if (left_s := deadline - time.monotonic()) <= 0:
                    raise KafkaException(KafkaError(KafkaError._TIMED_OUT))
                ahead.extend(next_messages(self.consumer, left_s))
            elif (error := ahead[0].error()) is not None:
                ahead.popleft()
                if error.code() != KafkaError._PARTITION_EOF:
                    self._skip_deleted(partition, error, deadline)
                elif not reuses_fetch:
                    # This is the end of the partition. An EOF from a reused fetch is ignored, because records may have
                    # been appended since.
                    return
            elif (offset := ahead[0].offset() or 0) >= stop:
                self.position = stop
            else:
                record = ahead.popleft()
                if offset >= self.position:
                    self.position = offset + 1
                    yield record

    def release(self) -> None:
        """Stop fetching, and drop the records that were read ahead."""
        if self._partition is not None:
            self._partition = None
            self._ahead.clear()
            self.consumer.unassign()

    def _assign(self, partition: PartitionId) -> None:
        self.release()
        self.consumer.assign([TopicPartition(*partition, self.position)])
        self._partition = partition

    def _skip_deleted(self, partition: PartitionId, error: KafkaError, deadline: float) -> None:
        """Continue at the partition's oldest record if the error is due to deleted records, and raise it otherwise."""
        self.release()
        if error.code() == KafkaError._AUTO_OFFSET_RESET:
            left_s = max(0.0, deadline - time.monotonic())
            low, _ = self.consumer.get_watermark_offsets(TopicPartition(*partition), timeout=left_s)
            if low > self.position:
                self.position = low
                return self._assign(partition)
        raise KafkaException(error)


class Rereader:
    """Answers `Reread` requests in order. Its thread and its consumer are created on demand, and end when idle.

    `failed` is called with the error if the thread dies. Failed reads are reported to `problems`.
    """

    def __init__(
        self, kafka: KafkaAccess, group: str, inbox: LogInbox, failed: Failed, problems: KafkaProblems
    ) -> None:
        self._kafka = kafka
        self._group = group
        self._inbox = inbox
        self._problems = problems
        self._requests: queue.SimpleQueue[tuple[Reread, float] | None] = queue.SimpleQueue()
        self._reader: RangeReader | None = None
        self._is_read_ahead_stale = self._is_consumer_outdated = self._is_patient = False
        self._patient_until = 0.0
        self.read_bytes = 0
        self.thread = OnDemandThread("log-rereader", self._run, failed)

    def reread(self, request: Reread) -> None:
        """Queue a request, or answer with no records if the queue is full or the thread stops. Thread-safe."""
        if self._requests.qsize() >= REQUESTS_MAX or self.thread.stopping.is_set():
            self._inbox.put(Fetched(request, (), request.first))
        else:
            self._requests.put((request, time.monotonic() + ANSWER_WITHIN_S))
            self.thread.start()

    def drop_read_ahead(self) -> None:
        """Discard the read-ahead before the next request, as Kafka may have truncated the partition. Thread-safe."""
        self._is_read_ahead_stale = True

    def renew(self) -> None:
        """Use a new consumer for the next request, because a topic was replaced. Thread-safe."""
        self._is_consumer_outdated = True

    def wake(self) -> None:
        """Interrupt the thread's wait for a request, so that it notices a stop."""
        self._requests.put(None)

    def _run(self) -> None:
        try:
            while not self._requests.empty() or (self._reader is not None and not self.thread.stopping.is_set()):
                if (queued := self._next_request()) is not None:
                    self._inbox.put(self._answer(*queued))
        finally:
            self._close()

    def _next_request(self) -> tuple[Reread, float] | None:
        """Return the next request and its deadline, or None. When idle, stop fetching, then close the consumer."""
        reader = self._reader
        if reader is None:
            return self._requests.get_nowait()
        try:
            return self._requests.get(timeout=UNASSIGN_AFTER_S)
        except queue.Empty:
            reader.release()
        try:
            return self._requests.get(timeout=CLOSE_AFTER_S)
        except queue.Empty:
            self._close()
        return None

    def _answer(self, request: Reread, deadline: float) -> Fetched:
        """Read a request's range. The answer's `stop` says how far it got, and equals `first` if nothing was read."""
        records: list[Message] = []
        size, stop, started_at = 0, request.first, time.monotonic()
        if self.thread.stopping.is_set() or time.monotonic() >= deadline:
            return Fetched(request, (), stop)
        try:
            reader = self._current_reader()
            if self._is_read_ahead_stale:
                self._is_read_ahead_stale = False
                reader.release()
            for record in reader.read((request.topic, request.partition), request.first, request.stop, deadline):
                records.append(record)
                size += len(record)
                if size >= request.bytes_max:
                    break
            stop = min(reader.position, request.stop)
        except KafkaException as error:
            _log.debug("reread_failed topic=%s partition=%d why=%s", request.topic, request.partition, error)
            if records:  # answer with the records read so far, so that a slow connection still makes progress
                stop = (records[-1].offset() or 0) + 1
            elif error.args[0].code() != KafkaError._TIMED_OUT:
                self._problems.report_error(Action.READ, request.topic, error.args[0])
            elif deadline - started_at > ANSWER_WITHIN_S / 2:  # otherwise the time was spent in the queue
                self._note_timeout(request, error.args[0])
        if records:
            self._problems.resolve(Action.READ, request.topic)
        self.read_bytes += size
        return Fetched(request, group_records(*columns_of(records)), stop)

    def _current_reader(self) -> RangeReader:
        is_patient = time.monotonic() < self._patient_until
        if self._is_consumer_outdated or is_patient != self._is_patient:
            self._is_consumer_outdated, self._is_patient = False, is_patient
            self._close()
        if self._reader is None:
            properties = RANGE_PROPERTIES | (PATIENT_PROPERTIES if is_patient else {})
            throttle = {"throttle_cb": self._problems.throttled}
            self._reader = RangeReader(assigned_consumer(self._kafka, self._group, properties | throttle))
        return self._reader

    def _note_timeout(self, request: Reread, error: KafkaError) -> None:
        self._problems.report_error(Action.READ, request.topic, error)
        with contextlib.suppress(KafkaException):
            part = TopicPartition(request.topic, request.partition)
            if self._current_reader().consumer.get_watermark_offsets(part, timeout=PROBE_TIMEOUT_S):
                self._patient_until = time.monotonic() + PATIENT_S

    def _close(self) -> None:
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.consumer.close()
