"""The Kafka producer of a node, which reports the outcome of each record to a callback.

A task's Kafka key is its integer ID in 8 bytes. Quorate derives the partition from that key itself (`partitioner.py`),
which needs the topic's partition count. Until that count is known, records with a task's key are deferred
(`partition_counts.py`).
"""

from __future__ import annotations

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Hashable, Sequence
from functools import partial
from typing import Any, NamedTuple

from confluent_kafka import KafkaError, KafkaException, Producer

from quorate.cluster.kafka.access.access_check import Refusals, log_refusal
from quorate.cluster.kafka.access.clients import QUIET, new_producer
from quorate.cluster.kafka.access.kafka_retry import STALE_METADATA
from quorate.cluster.kafka.access.problems import FORGOTTEN_S, SLOW_FORGOTTEN_S, Action, KafkaProblems
from quorate.cluster.kafka.writing.delivery_reports import Answer, DeliveryReports, Record, Send, WriteListener
from quorate.cluster.kafka.writing.partition_counts import (
    METADATA_TIMEOUT,
    DeferredSend,
    DeferredSends,
    PartitionCounts,
)
from quorate.cluster.kafka.writing.partitioner import KEY_BYTES, key_group_size, partition_of
from quorate.cluster.kafka.writing.shared_writes import SharedWrites
from quorate.cluster.kafka.writing.writes_in_flight import UNANSWERED, Delivery, WritesInFlight, await_reasons
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.refusals import STILL_WRITING

PRODUCER_QUEUE_RECORDS_MAX = 200_000
LINGER_MS = 1.0  # the wait for more records to batch, which triples the throughput under load
PROMPT_LINGER_MS = 0.0  # for results and single submits: without the wait, a task starts in a third of the time
PROMPT_REQUESTS_MAX = 4  # in flight to one broker; further records gather meanwhile, although they do not linger
POLL_S = 0.1  # from 0.2 s on, some versions of the library do not return early for a delivery report
QUIET_S = 2.0  # after this long without a send, the polling thread sleeps for as long at a time, or until a send
IDLE_S = 10.0  # an on-demand producer closes its client after this long without a send
REFRESH_EVERY_S = 60.0  # for the partition counts, because partitions may be added manually
QUEUE_FULL = "the node's Kafka producer queue is full"
# A topic's size limit applies to a whole batch. The records of a refused batch are sent again with each of these batch
# sizes in turn. With the last one, every record is alone, so only a record that is itself too large fails.
SMALLER_BATCH_BYTES = (16_384, 1)
TOO_LARGE = (KafkaError.MSG_SIZE_TOO_LARGE, KafkaError.RECORD_LIST_TOO_LARGE)


class TaskProducer:
    """A producer with its own polling thread. `acks` is "1" or "all"; the client library retries within `timeout_s`.

    Acknowledgments arrive in batches on the polling thread, so callbacks must only enqueue. A full local queue or an
    invalid record is reported like a failed delivery, with a reason.

    A record may be stored twice after a lost acknowledgment. That is harmless, because records with the same key count
    as one task.

    The library's idempotent mode would avoid these duplicates, but it is disabled because it can lose records. If a
    partition's leader rejects one request and accepts the next, the library reports both as stored. The library assumes
    that a broker rejects every request after a gap in the sequence numbers, but a broker accepts any sequence number in
    the first request from a producer that it does not know.

    With `partition_counts_from`, this is an *on-demand* producer: it has a client and a thread only while it is in
    use, and shares the partition counts and the writes in flight of that other producer. Failed writes are reported to
    `problems`. The partition counts of `topics` are requested in advance, and those of other topics at their first use.
    `batch_bytes` replaces the library's batch size.

    Attributes:
        listener: Set this to follow the writes to a topic.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        *,
        acks: str,
        name: str,
        linger_ms: float = LINGER_MS,
        timeout_s: float = 30.0,
        partition_counts_from: TaskProducer | None = None,
        problems: KafkaProblems | None = None,
        topics: Sequence[str] = (),
        batch_bytes: int | None = None,
    ) -> None:
        self.listener: WriteListener | None = None
        self._is_replicated = acks == "all"
        self._is_prompt, self._shared = not linger_ms, SharedWrites(self.send)
        self._topics = topics
        self._problems = problems = problems or KafkaProblems(kafka)
        properties = QUIET | {
            "acks": acks,
            "enable.idempotence": False,
            "linger.ms": linger_ms,
            "message.timeout.ms": int(timeout_s * 1000),
            "queue.buffering.max.messages": PRODUCER_QUEUE_RECORDS_MAX,
            "reconnect.backoff.max.ms": 1_000,
            "partitioner": "murmur2_random",
            "allow.auto.create.topics": False,  # a deleted topic would return with the broker's defaults
            "throttle_cb": problems.throttled,
        }
        if not linger_ms:
            properties["max.in.flight"] = PROMPT_REQUESTS_MAX
        access = KafkaAccess.of(kafka)
        properties["error_cb"] = Refusals(access, log_refusal)
        self._new_client = partial(new_producer, access, properties)
        self._name = name
        if batch_bytes is not None:
            self._new_client = partial(new_producer, access, properties, {"batch.size": batch_bytes})
        self._is_on_demand = partition_counts_from is not None
        self._counts: PartitionCounts = PartitionCounts(
            partition_counts_from._counts if partition_counts_from else None
        )
        self._deferred = DeferredSends(PRODUCER_QUEUE_RECORDS_MAX)
        self._timeout_s = timeout_s
        self.in_flight: WritesInFlight = partition_counts_from.in_flight if partition_counts_from else WritesInFlight()
        # The sends that received delivery reports during the current poll. Only the polling thread uses this set.
        self._sends_with_reports: set[DeliveryReports] = set()
        self._is_client_outdated = False
        self._old_clients: list[Producer] = []  # replaced, but still with unanswered records; for the polling thread
        self._stopping = threading.Event()
        self._has_work = threading.Event()
        self._client_and_thread: tuple[Producer, threading.Thread] | None = None
        # The number of threads inside `send`, and when the last one left it.
        self._senders = 0
        self._used_at = 0.0
        self._lock = threading.Lock()
        self._for_smaller_batches: TaskProducer | None = None
        if smaller := [size for size in SMALLER_BATCH_BYTES if size < (batch_bytes or math.inf)]:
            self._for_smaller_batches = TaskProducer(
                access,
                acks=acks,
                name=f"{name}-small",
                timeout_s=timeout_s,
                partition_counts_from=self,
                problems=problems,
                batch_bytes=smaller[0],
            )
        if not self._is_on_demand:
            self._open()

    def send(
        self,
        topic: str,
        records: Sequence[Record],
        on_answers: Callable[[list[Answer]], None],
        fixed_partition: int | None = None,
    ) -> None:
        """Queue records without waiting. Records with a task's key wait until the partition count is known.

        Args:
            topic: The topic.
            records: The keys and values.
            on_answers: Receives one answer per record, in one call or several.
            fixed_partition: The partition, or None to derive it from each key.
        """
        try:
            with self._lock:
                producer = self._open()
                self._senders += 1
        except KafkaException as error:
            return on_answers([(index, _reason(error)) for index in range(len(records))])
        try:
            self._send(producer, topic, records, on_answers, fixed_partition)
        finally:
            with self._lock:
                self._senders, self._used_at = self._senders - 1, time.monotonic()
            if not self._has_work.is_set():
                self._has_work.set()

    def _send(
        self,
        producer: Producer,
        topic: str,
        records: Sequence[Record],
        on_answers: Callable[[list[Answer]], None],
        fixed_partition: int | None,
    ) -> None:
        """Queue the records in one batch per partition, and report those that the client library refuses."""
        # `group_size` is the number of consecutive task IDs that share a partition.
        group_size, partitions = key_group_size(topic), self._counts.of(topic)
        if not partitions and fixed_partition is None and any(len(key) == KEY_BYTES for key, _ in records):
            return self._defer(DeferredSend(topic, list(records), on_answers, time.monotonic() + self._timeout_s))
        reports = DeliveryReports(Send(topic, records, on_answers, fixed_partition), self._sends_with_reports)
        # By partition: the indexes of its records in `records`, and their messages. Partition -1 lets the library
        # choose.
        batches: dict[int, tuple[list[int], list[dict[str, Any]]]] = {}
        for index, (key, value) in enumerate(records):
            partition = partition_of(key, group_size, partitions) if partitions else -1
            partition = partition if fixed_partition is None else fixed_partition
            indexes, messages = batches.setdefault(partition, ([], []))
            indexes.append(index)
            messages.append({"key": key, "value": value, "callback": partial(reports.report, index)})
        if (listener := self.listener) is not None and topic == listener.topic:
            if self._is_replicated and listener.wants_offsets(batches.keys(), records):
                reports.rows = []
            else:
                listener.writing()
        refused: list[tuple[int, object]] = []
        for partition, (indexes, messages) in batches.items():
            try:
                queued = producer.produce_batch(topic, messages, partition=partition)
            except (BufferError, KafkaException) as error:
                refused += [(index, error) for index in indexes]
                continue
            if queued < len(messages):
                refused += [
                    (index, message["_error"])
                    for index, message in zip(indexes, messages, strict=True)
                    if "_error" in message
                ]
        if refused:
            self._report(topic, refused[0][1])
            on_answers([(index, _reason(error)) for index, error in refused])

    def produce_many(
        self,
        records: Sequence[tuple[str, bytes, bytes]],
        *,
        timeout_s: float,
        partition: int | None = None,
        names: Sequence[Hashable] = (),
    ) -> list[str | None]:
        """Send (topic, key, value) records and wait up to `timeout_s`. Return None or an error for each record.

        With `names`, one per record, a record that repeats an earlier one joins that write (`writes_in_flight.py`).
        Its error is `STILL_WRITING` if time ran out although Kafka is storing this producer's records.
        """
        started_at = time.monotonic()
        own, joined = self.in_flight.begin(names, started_at) if names else (Delivery(len(records)), {})
        new = [record for index, record in enumerate(records) if index not in joined] if joined else records
        indexes_by_topic: dict[str, list[int]] = {}
        for index, (topic, _, _) in enumerate(new):
            indexes_by_topic.setdefault(topic, []).append(index)
        send = (
            self._shared.send
            if self._is_prompt and partition is None
            else partial(self.send, fixed_partition=partition)
        )
        with self._shared.writer():
            for topic, indexes in indexes_by_topic.items():
                send(topic, [new[index][1:] for index in indexes], partial(own.answer, indexes))
            reasons = await_reasons(own, joined, time.monotonic() + timeout_s)
        if names:
            now = time.monotonic()
            self.in_flight.end(names, reasons, own, now, is_late=now - started_at > timeout_s / 2)
            if UNANSWERED in reasons and self._problems.has_served_since(started_at):
                return [STILL_WRITING if reason is UNANSWERED else reason for reason in reasons]
        return reasons

    def renew(self, replaced: Collection[str] = ()) -> None:
        """Continue with a new client, because of new credentials or these replaced topics. This does not wait."""
        for topic in replaced:
            self._counts.forget(topic)
        if replaced:
            self.in_flight.clear()
        self._is_client_outdated = True
        self._has_work.set()
        if self._for_smaller_batches is not None:
            self._for_smaller_batches.renew(replaced)

    def stop(self, timeout_s: float = 5.0) -> None:
        """Stop polling and flush the queued records. Deferred records that still cannot be sent fail."""
        self._stopping.set()
        self._has_work.set()
        if (running := self._client_and_thread) is not None:
            running[1].join(timeout_s)
            producer, _ = self._client_and_thread or running  # the thread may just have renewed the client
            self._drain_old_clients()
            self._run_callbacks()
            self._send_deferred(producer, math.inf, min(timeout_s, METADATA_TIMEOUT.first_s))
            producer.flush(timeout_s)
            self._run_callbacks()
        if self._for_smaller_batches is not None:
            self._for_smaller_batches.stop(timeout_s)

    def _open(self) -> Producer:
        """Return the client, and create it and its polling thread if there is none."""
        if self._client_and_thread is None:
            producer = self._new_client()
            # A thread keeps its arguments until it ends. `_poll` empties the list, so that a replaced client is freed.
            thread = threading.Thread(target=self._poll, args=([producer],), name=f"{self._name}-producer", daemon=True)
            thread.start()
            self._client_and_thread = producer, thread
        return self._client_and_thread[0]

    def _poll(self, first_client: list[Producer]) -> None:
        producer, refresh_at = first_client.pop(), math.inf if self._is_on_demand else 0.0
        to_refresh: deque[str] = deque()
        while not self._stopping.is_set() and not (self._is_on_demand and self._close_if_idle(producer)):
            if self._is_client_outdated:
                producer = self._replace_client(producer)
            if self._old_clients:
                self._drain_old_clients()
            if time.monotonic() >= refresh_at:
                refresh_at = time.monotonic() + REFRESH_EVERY_S
                to_refresh = deque(dict.fromkeys([*self._topics, *self._counts.topics()]))
            # One topic per turn, so that acknowledgments are delivered in between.
            if to_refresh and not self._counts.refresh(producer, to_refresh.popleft()):
                to_refresh.clear()
            if self._deferred:
                self._send_deferred(producer, time.monotonic())
            is_quiet = not to_refresh and time.monotonic() >= self._used_at + QUIET_S and self._sleep_if_quiet(producer)
            producer.poll(0 if is_quiet else POLL_S)
            self._run_callbacks()

    def _sleep_if_quiet(self, producer: Producer) -> bool:
        """Wait up to `QUIET_S` for a send, and return True. Return False immediately if there is anything to do."""
        self._has_work.clear()
        if len(producer) or self._deferred or self._old_clients or self._is_client_outdated or self._stopping.is_set():
            return False
        self._has_work.wait(QUIET_S)
        return True

    def _replace_client(self, old: Producer) -> Producer:
        self._is_client_outdated = False
        try:
            new = self._new_client()
        except KafkaException as error:  # for example, the process has no file descriptors left
            self._is_client_outdated = True
            self._problems.report_error(Action.CONNECT, "", error.args[0])
            return old
        with self._lock:
            self._client_and_thread = new, threading.current_thread()
        self._old_clients.append(old)
        return new

    def _drain_old_clients(self) -> None:
        """Take the unsent records out of the replaced clients, and drop each client once it has no records left."""
        may_get_records = self._senders > 0  # a `send` that began before the replacement
        for old in self._old_clients:
            old.purge(in_queue=True, in_flight=False, blocking=False)
            old.poll(0)
        self._old_clients = [old for old in self._old_clients if may_get_records or len(old)]

    def _close_if_idle(self, producer: Producer) -> bool:
        """Give up the client if every record has been answered and none was sent for a while."""
        with self._lock:
            is_in_use = self._senders or self._deferred or self._old_clients or len(producer)
            if is_in_use or time.monotonic() < self._used_at + IDLE_S:
                return False
            self._client_and_thread = None
            return True

    def _defer(self, send: DeferredSend) -> None:
        if not self._deferred.add(send):
            send.fail(QUEUE_FULL)

    def _send_deferred(self, producer: Producer, now: float, timeout_s: float | None = None) -> None:
        """Ask for the missing partition counts. Send the deferred records, or fail those whose deadline has passed."""
        errors = self._counts.fetch_missing(producer, self._deferred.topics(), timeout_s)
        for send in self._deferred.take():
            error = errors.get(send.topic)
            if self._counts.of(send.topic):
                self.send(send.topic, send.records, send.on_answers)
            elif now >= send.deadline or (error is not None and error.code() not in STALE_METADATA):
                error = KafkaError(KafkaError._MSG_TIMED_OUT) if error is None else error
                self._report(send.topic, error)
                send.fail(error.str())
            else:
                self._defer(send)

    def _run_callbacks(self) -> None:
        answered = list(self._sends_with_reports)
        self._sends_with_reports.clear()
        if answered and self.listener is not None:
            _tell(self.listener, answered)
        for reports in answered:
            send, (answers, failures) = reports.send, reports.take()
            if answers:
                self._problems.note_stored()
            for error, indexes in failures:
                if (other := self._second_chance(error)) is not None:
                    other.send(*send.only(indexes))
                else:
                    self._report(send.topic, error)
                    answers += [(index, error.str()) for index in indexes]
            if answers:
                send.on_answers(answers)

    def _second_chance(self, error: KafkaError) -> TaskProducer | None:
        """Return the producer that sends a record again after this error, or None if the record has failed."""
        if error.code() == KafkaError._PURGE_QUEUE:  # the record was still in a replaced client
            return self
        return self._for_smaller_batches if error.code() in TOO_LARGE else None

    def _report(self, topic: str, error: object) -> None:
        if isinstance(error, KafkaException):
            error = error.args[0]
        if isinstance(error, KafkaError):
            forgotten_s = SLOW_FORGOTTEN_S if error.code() == KafkaError._MSG_TIMED_OUT else FORGOTTEN_S
            self._problems.report_error(Action.WRITE, topic, error, forgotten_s)


class Producers(NamedTuple):
    """The producers of a node.

    Attributes:
        prompt: For small submits, which it sends without lingering.
        bulk: For large submits, which it batches.
        durable: For records that all replicas must acknowledge, whatever `--acks` says.
    """

    prompt: TaskProducer
    bulk: TaskProducer
    durable: TaskProducer


def _tell(listener: WriteListener, answered: Sequence[DeliveryReports]) -> None:
    rows = []
    for reports in answered:
        if reports.rows:
            rows += reports.rows
            reports.rows.clear()
        elif reports.send.topic == listener.topic:  # a record that has failed may have been stored too
            listener.writing()
    if rows:
        listener.stored(rows)


def _reason(error: object) -> str:
    """Return the reason why the client library did not queue a record."""
    if isinstance(error, BufferError):
        return QUEUE_FULL
    if isinstance(error, KafkaException):
        error = error.args[0]
    if isinstance(error, KafkaError):
        return QUEUE_FULL if error.name() == "_QUEUE_FULL" else error.str()
    return str(error)
