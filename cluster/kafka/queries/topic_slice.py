"""Reads a topic page by page, for searches.

A cursor has the form "PARTITION:OFFSET". Partitions are read one after another, each up to the end that it had when the
call started. No state is kept between calls, so any node can continue from another node's cursor.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Self

from confluent_kafka import KafkaException, TopicPartition

from quorate.cluster.kafka.access.kafka_retry import watermarks_of
from quorate.cluster.kafka.queries.span_reader import read_spans, rows_of, span_consumer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.log.records import Span, StoredRecord, parse_place
from quorate.cluster.values.log.topics import reading_group

FIRST_CHUNK_RECORDS = 50  # the first chunk when a partition is read backward
CHUNK_BYTES_MAX = 4 * 1024 * 1024  # later chunks grow to about this size


class TopicSlice:
    """A view of one topic for one thread, to be used in a `with` block.

    Raises `Unavailable` when Kafka does not answer within `timeout_s`.

    Attributes:
        ends: The low and high watermarks of each partition.
    """

    def __init__(self, kafka: KafkaAccess | str, topic: str, *, timeout_s: float) -> None:
        self._topic, self._timeout_s = topic, timeout_s
        self._consumer = span_consumer(kafka, group=reading_group(topic))
        try:
            found = self._consumer.list_topics(topic, timeout=timeout_s).topics.get(topic)
            self.ends: dict[int, tuple[int, int]] = {
                partition: watermarks_of(self._consumer, TopicPartition(topic, partition), timeout_s)
                for partition in sorted(found.partitions if found is not None else ())
            }
        except KafkaException as error:
            self._consumer.close()
            raise Unavailable(f"topic {topic} cannot be read: {error.args[0].str()}") from error

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._consumer.close()

    @property
    def total(self) -> int:
        return sum(end - low for low, end in self.ends.values())

    def count_before(self, cursor: str) -> int:
        """Return the number of records before `cursor`. An empty cursor means the end of the topic."""
        position = parse_place(cursor)
        if position is None:
            return self.total
        at_partition, at_offset = position
        before = sum(end - low for partition, (low, end) in self.ends.items() if partition < at_partition)
        low, end = self.ends.get(at_partition, (0, 0))
        return before + min(max(at_offset - low, 0), end - low)

    def records(self, cursor: str, starts: Mapping[int, int] | None = None) -> Iterator[StoredRecord]:
        """Yield the records from `cursor` on, or from the beginning if it is empty.

        If `starts` is given, only its partitions are read, each from its offset on.
        """
        at_partition, at_offset = parse_place(cursor) or (0, 0)
        for partition, (low, end) in self.ends.items():
            if partition < at_partition or (starts is not None and partition not in starts):
                continue
            first = max(low, 0 if starts is None else starts[partition])
            if partition == at_partition:
                first = max(first, at_offset)
            yield from self._read(partition, Span(first, end))

    def newest_first(self, partition: int, below: int | None = None) -> Iterator[StoredRecord]:
        """Yield the records below offset `below`, or all, newest first.

        Kafka can only be read forward, so this steps back one chunk at a time and reverses each chunk.
        """
        low, end = self.ends.get(partition, (0, 0))
        stop = end if below is None else min(below, end)
        count = FIRST_CHUNK_RECORDS
        while stop > low:
            chunk = list(self._read(partition, Span(max(low, stop - count), stop)))
            yield from reversed(chunk)
            stop = max(low, stop - count)
            # The next chunk has four times as many records, unless their mean size would make it too large.
            mean_bytes = sum(len(record.value) for record in chunk) // max(1, len(chunk))
            count = max(1, min(4 * count, CHUNK_BYTES_MAX // max(1, mean_bytes)))

    def _read(self, partition: int, span: Span) -> Iterator[StoredRecord]:
        for _, messages, _ in read_spans(self._consumer, {(self._topic, partition): span}, silence_s=self._timeout_s):
            yield from (StoredRecord(partition, *row) for row in rows_of(messages))
