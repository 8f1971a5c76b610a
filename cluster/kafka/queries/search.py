"""Searches Kafka: reads spans of offsets through a filter until a deadline, without joining a consumer group.

Kafka cannot look up a record by its key or content, so every query about stored records is a search. The caller
chooses the spans and puts them in a `Cursor` (`search_cursor.py`). It then iterates over the records, and leaves the
loop when it has enough. Afterward, the cursor says whether the search is finished, and where it would continue.

Offsets that Kafka has deleted count as read.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from copy import copy
from heapq import merge
from itertools import groupby
from operator import attrgetter

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition

from quorate.cluster.clocks import seconds_left
from quorate.cluster.kafka.access.clients import BATCH_RECORDS, new_consumer, next_messages, reading
from quorate.cluster.kafka.access.kafka_retry import watermarks_of
from quorate.cluster.kafka.queries.lag import partitions_in
from quorate.cluster.kafka.queries.search_cursor import Cursor, one_by_one
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.log.records import PartitionId, Span, StoredRecord
from quorate.cluster.values.log.topics import reading_group

SEARCH_MAX_S = 3.0  # the longest that one request searches; less than a client's timeout for one node
KAFKA_TIMEOUT_S = 3.0
POLL_S = 0.1
FIRST_CHUNK_RECORDS = 50  # the first chunk when a partition is read backward
CHUNK_BYTES_MAX = 4 * 1024 * 1024  # later chunks grow to about this size

Row = tuple[int, int, bytes, bytes]  # a record's offset, timestamp, key and value
Batch = tuple[PartitionId, Sequence[Message], Span]  # the span is the one that the messages cover


class Search:
    """Searches those `topics` that exist with a `span_consumer`, on one thread. For `kafka`, see `topic_metadata`.

    The deadline is checked only after Kafka has returned something, so that a search makes progress however late it
    starts. If Kafka returns nothing for `timeout_s`, the methods raise `Unavailable`. A failed request raises
    `KafkaException`, which `open_search` turns into `Unavailable`.
    """

    def __init__(
        self, consumer: Consumer, topics: Sequence[str], timeout_s: float, kafka: KafkaAccess | str | None = None
    ) -> None:
        self.consumer = consumer
        self.timeout_s = timeout_s
        # Without this request, the consumer looks up the partition leaders only a second after it is asked to read.
        self.partitions = partitions_in(consumer, topics, timeout_s, kafka)

    def only(self, topics: Sequence[str]) -> Search:
        """Return a search of some of the topics, with the same consumer."""
        narrowed = copy(self)
        narrowed.partitions = [partition for partition in self.partitions if partition[0] in topics]
        return narrowed

    def bounds(self) -> dict[PartitionId, Span]:
        """Return the span of each partition's stored records."""
        return {
            partition: Span(*watermarks_of(self.consumer, TopicPartition(*partition), self.timeout_s))
            for partition in sorted(self.partitions)
        }

    def first_since(self, partition: PartitionId, at_ms: int) -> int | None:
        """Return the offset of the first record that was stored at or after this time, or None if there is none."""
        [found] = self.consumer.offsets_for_times([TopicPartition(*partition, at_ms)], timeout=self.timeout_s)
        return found.offset if found.offset >= 0 else None

    def batches(self, cursor: Cursor, deadline: float = math.inf, *, is_strict: bool = False) -> Iterator[Batch]:
        """Yield the messages as they arrive. This is the fastest form, for a scan that examines every key.

        With `is_strict`, each step waits for a silent Kafka only for the time that is left until the deadline.
        """
        for partition, messages, span in self._read(cursor, deadline, is_strict):
            cursor.advance(partition, span.stop)
            yield partition, messages, span

    def records(
        self, cursor: Cursor, deadline: float = math.inf, *, where: Callable[[Message], bool] = lambda _: True
    ) -> Iterator[StoredRecord]:
        """Yield the records that pass the filter `where`, in offset order within each partition."""
        for partition, messages, span in self._read(cursor, deadline, is_strict=False):
            for message in filter(where, messages):
                record = StoredRecord(partition[1], *row_of(message), topic=partition[0])
                cursor.advance(partition, record.offset + 1)
                yield record
                if time.monotonic() >= deadline:
                    return
            cursor.advance(partition, span.stop)

    def newest_first(self, cursor: Cursor, deadline: float = math.inf) -> Iterator[StoredRecord]:
        """Yield the records backward, and merge the partitions of a step by timestamp."""
        while step := cursor.next_step():
            for record in merge(*map(self._backward, step, step.values()), key=attrgetter("stored_ms"), reverse=True):
                cursor.retreat((record.topic, record.partition), record.offset)
                yield record
                if time.monotonic() >= deadline:
                    return
            for partition, span in step.items():
                cursor.retreat(partition, span.first)

    def _backward(self, partition: PartitionId, span: Span) -> Iterator[StoredRecord]:
        """Step back one chunk at a time and reverse each chunk, because Kafka can only be read forward."""
        stop, count = span.stop, FIRST_CHUNK_RECORDS
        while stop > span.first:
            first = max(span.first, stop - count)
            chunk = list(self.records(Cursor({partition: Span(first, stop)})))
            yield from reversed(chunk)
            # The next chunk has four times as many records, unless their mean size would make it too large.
            mean_bytes = sum(len(record.value) for record in chunk) // max(1, len(chunk))
            stop, count = first, max(1, min(4 * count, CHUNK_BYTES_MAX // max(1, mean_bytes)))

    def _read(self, cursor: Cursor, deadline: float, is_strict: bool) -> Iterator[Batch]:
        """Yield the batches of each step. The caller advances the cursor."""
        while assign_step(self.consumer, cursor):
            silence_s = seconds_left(deadline) if is_strict else self.timeout_s
            received_at = time.monotonic()
            try:
                while remaining := cursor.step:
                    for batch in poll_step(self.consumer, cursor, POLL_S):
                        received_at = time.monotonic()
                        yield batch
                        if time.monotonic() >= deadline:
                            return
                    if remaining and time.monotonic() - received_at > silence_s:
                        topic, _ = next(iter(remaining))
                        raise Unavailable(
                            f"{len(remaining)} partitions of {topic} returned no records for {silence_s:g} s"
                        )
            finally:
                self.consumer.unassign()


@contextmanager
def open_search(kafka: KafkaAccess | str, topics: Sequence[str], timeout_s: float, group: str = "") -> Iterator[Search]:
    """Yield a search with its own consumer. Raises `Unavailable`. For `group`, see `span_consumer`."""
    subject = f"topic {topics[0]}" if len(topics) == 1 else "the topics"
    with reading(subject), closing(span_consumer(kafka, group=group or reading_group(topics[0]))) as consumer:
        yield Search(consumer, topics, timeout_s, kafka)


def read_topic(kafka: KafkaAccess | str, topic: str, timeout_s: float) -> Iterator[StoredRecord]:
    """Yield all records of a topic, one partition after another. Raises `Unavailable`."""
    with open_search(kafka, [topic], timeout_s) as search:
        yield from search.records(Cursor(*one_by_one(search.bounds())))


def search_deadline(timeout_s: float) -> float:
    """Return the deadline of a request's search that starts now, and may take `timeout_s`."""
    return time.monotonic() + min(timeout_s, SEARCH_MAX_S)


def page_timeout_s(timeout_s: float) -> float:
    """Return how long a request for one page waits for each answer from Kafka."""
    return max(0.5, min(timeout_s, KAFKA_TIMEOUT_S))


def span_consumer(kafka: KafkaAccess | str, *, group: str, saves_memory: bool = False) -> Consumer:
    """Return a consumer for a `Search`. `group` is used only to look up committed offsets, and is never joined.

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


def assign_step(consumer: Consumer, cursor: Cursor) -> bool:
    """Make a `span_consumer` fetch the cursor's next step, and return whether there is one."""
    if step := cursor.next_step():
        consumer.assign([TopicPartition(*partition, span.first) for partition, span in step.items()])
    return bool(step)


def poll_step(consumer: Consumer, cursor: Cursor, timeout_s: float) -> Iterator[Batch]:
    """Yield the batches of the assigned step that have arrived. The caller advances the cursor past each batch."""
    for partition, batch in groupby(next_messages(consumer, timeout_s), partition_of_message):
        if span := cursor.step.get(partition):
            inside, stop = _within(batch, span)
            yield partition, inside, Span(span.first, stop)
            if stop == span.stop:
                consumer.incremental_unassign([TopicPartition(*partition)])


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


def row_of(message: Message) -> Row:
    return message.offset() or 0, message.timestamp()[1], message.key() or b"", message.value() or b""
