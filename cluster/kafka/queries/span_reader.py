"""Reads given offset ranges of partitions once, without joining a consumer group.

A `Span` is the range of offsets `[first, stop)`. A task's Kafka key is its integer ID, in 8 bytes. Partitions of tasks
also contain checkpoints, which are not tasks.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from itertools import groupby

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition

from quorate.cluster.kafka.access.clients import BATCH_RECORDS, new_consumer, next_messages, reading
from quorate.cluster.kafka.access.kafka_retry import watermarks_of
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.queries.lag import partitions_in
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.log_record import is_checkpoint
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import is_results_topic, reading_group

POLL_S = 0.1

SpanRecords = tuple[PartitionId, Sequence[Message], Span]  # the span is the one that the messages cover


def span_consumer(kafka: KafkaAccess | str, *, group: str, saves_memory: bool = False) -> Consumer:
    """Return a consumer for `read_spans`. `group` is used only to look up committed offsets, and is never joined.

    `saves_memory` is for a consumer that stays open. It needs more requests, but about 25 MB less for small records.
    """
    settings = {
        "enable.partition.eof": True,
        "auto.offset.reset": "earliest",  # if records were deleted in the meantime
        "fetch.wait.max.ms": 10,  # short, because the next partition is not fetched until this fetch has returned
        "fetch.queue.backoff.ms": 10,
        "reconnect.backoff.ms": 20,  # a new consumer waits half of this before it connects to the brokers that it finds
        "queued.max.messages.kbytes": 4_096,
    }
    if saves_memory:
        settings |= {"max.partition.fetch.bytes": 65_536, "queued.min.messages": 2 * BATCH_RECORDS}
    return new_consumer(kafka, group, settings)


class SpanReading:
    """A read in progress, which takes over a `span_consumer`. `remaining` has the offsets that are still unread."""

    def __init__(self, consumer: Consumer, spans: Mapping[PartitionId, Span]) -> None:
        self._consumer = consumer
        self.remaining = {partition: span for partition, span in spans.items() if span.first < span.stop}
        consumer.assign([TopicPartition(*partition, span.first) for partition, span in self.remaining.items()])

    def poll(self, timeout_s: float) -> Iterator[SpanRecords]:
        """Yield the batches that have arrived, in offset order within each partition."""
        for partition, batch in groupby(next_messages(self._consumer, timeout_s), partition_of_message):
            if (span := self.remaining.get(partition)) is None:
                continue
            inside, stop = _within(batch, span)
            yield partition, inside, Span(span.first, stop)
            if stop < span.stop:
                self.remaining[partition] = Span(stop, span.stop)
            else:
                del self.remaining[partition]
                self._consumer.incremental_unassign([TopicPartition(*partition)])


def read_spans(consumer: Consumer, spans: Mapping[PartitionId, Span], *, silence_s: float) -> Iterator[SpanRecords]:
    """Yield all batches of these spans. Raises `Unavailable` if Kafka returns nothing for `silence_s`."""
    if all(span.first >= span.stop for span in spans.values()):
        return
    read, received_at = SpanReading(consumer, spans), time.monotonic()
    try:
        while remaining := read.remaining:
            for batch in read.poll(POLL_S):
                received_at = time.monotonic()
                yield batch
            if remaining and time.monotonic() - received_at > silence_s:
                raise Unavailable(
                    f"{len(remaining)} partitions of {next(iter(remaining))[0]} returned no records for {silence_s:g} s"
                )
    finally:
        consumer.unassign()


def read_whole_spans(
    shared: SharedConsumer, topic: str, spans: Mapping[int, Span], timeout_s: float
) -> dict[int, list[Message]]:
    """Return the records of short spans, by partition, using a `span_consumer`. Raises `Unavailable`."""
    found: dict[int, list[Message]] = {number: [] for number in spans}
    with reading(f"topic {topic}"), shared.use(timeout_s) as consumer:
        consumer.list_topics(topic, timeout=timeout_s)  # otherwise a consumer's first read starts a second later
        wanted = {(topic, number): span for number, span in spans.items()}
        for (_, number), messages, _ in read_spans(consumer, wanted, silence_s=timeout_s):
            found[number] += messages
    return found


def holds_checkpoint(message: Message) -> bool:
    """Return whether this is a checkpoint. The topic matters, because a task's result can look like one."""
    return is_checkpoint(message.value()) and not is_results_topic(message.topic() or "")


def read_record_keys(kafka: KafkaAccess | str, topics: Sequence[str], *, timeout_s: float) -> list[int]:
    """Return the task key of every record in `topics`, unordered, skipping other keys. Raises `Unavailable`."""
    return list(record_keys(kafka, topics, timeout_s))


def newest_key(kafka: KafkaAccess | str, topics: Sequence[str], *, timeout_s: float) -> int:
    """Return the highest task key in `topics`, or 0 if there is none. Raises `Unavailable`."""
    return max(record_keys(kafka, topics, timeout_s), default=0)


def has_had_records(kafka: KafkaAccess | str, topics: Sequence[str], *, timeout_s: float) -> bool:
    """Return whether a record was ever written to one of these topics. Raises `Unavailable`."""
    with _whole_topics(kafka, topics, timeout_s) as (_, spans):
        return any(span.stop for span in spans.values())


def record_keys(kafka: KafkaAccess | str, topics: Sequence[str], timeout_s: float) -> Iterator[int]:
    """Yield the task key of every record in `topics`. Raises `Unavailable`."""
    with _whole_topics(kafka, topics, timeout_s) as (consumer, spans):
        for _, messages, _ in read_spans(consumer, spans, silence_s=timeout_s):
            for message in messages:
                if len(message.key() or b"") == 8 and not holds_checkpoint(message):
                    yield int.from_bytes(message.key() or b"", "big")


@contextmanager
def _whole_topics(
    kafka: KafkaAccess | str, topics: Sequence[str], timeout_s: float
) -> Iterator[tuple[Consumer, dict[PartitionId, Span]]]:
    """Yield a consumer, and the span of all stored records of each partition of the `topics` that exist."""
    with closing(span_consumer(kafka, group=reading_group(topics[0]))) as consumer, reading("the topics"):
        partitions = partitions_in(consumer, topics, timeout_s, kafka)
        yield consumer, {each: Span(*watermarks_of(consumer, TopicPartition(*each), timeout_s)) for each in partitions}


def _within(messages: Iterable[Message], span: Span) -> tuple[list[Message], int]:
    """Return the records inside the span, and the offset up to which the span has now been read."""
    inside: list[Message] = []
    stop = span.first
    for message in messages:
        if (error := message.error()) is not None:
            if error.code() == KafkaError._PARTITION_EOF:
                return inside, span.stop
            continue  # the client library recovers by itself
        offset = message.offset() or 0
        if offset >= span.stop:
            return inside, span.stop
        inside.append(message)
        stop = offset + 1
    return inside, stop


def partition_of_message(message: Message) -> PartitionId:
    return message.topic() or "", message.partition() or 0


def rows_of(messages: Iterable[Message]) -> list[tuple[int, int, bytes, bytes]]:
    """Return the offset, timestamp, key and value of each record."""
    return [(one.offset() or 0, one.timestamp()[1], one.key() or b"", one.value() or b"") for one in messages]
