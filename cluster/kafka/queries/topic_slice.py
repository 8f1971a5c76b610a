"""A topic read in slices, for those who look for records in it: each call goes on where the one before stopped (shell).

A place is "PARTITION:OFFSET". Records come partition by partition, each up to the end that it had when the call began; so any node can go
on with a slice that another one began, and nothing is kept between calls.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from types import TracebackType
from typing import Self

from confluent_kafka import KafkaException, TopicPartition

from quorate.cluster.kafka.access.kafka_retry import stands_between
from quorate.cluster.kafka.queries.span_reader import read_spans, span_consumer
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.records import Span, StoredRecord, parse_place

FIRST_PIECE_RECORDS = 50  # of a partition that is read backwards,
PIECE_BYTES_MAX = 4 * 1024 * 1024  # and later so much at a time


class TopicSlice:
    """For one thread, within `with`. Raises `Unavailable` when Kafka does not answer within `timeout_s`.

    `ends`: of each partition, (first offset, the one after the last).
    """

    def __init__(self, kafka: KafkaAccess | str, topic: str, *, timeout_s: float) -> None:
        self._topic, self._timeout_s = topic, timeout_s
        self._consumer = span_consumer(kafka)
        try:
            found = self._consumer.list_topics(topic, timeout=timeout_s).topics.get(topic)
            self.ends: dict[int, tuple[int, int]] = {
                partition: stands_between(self._consumer, TopicPartition(topic, partition), timeout_s)
                for partition in sorted(found.partitions if found is not None else ())
            }
        except KafkaException as error:
            self._consumer.close()
            raise Unavailable(f"topic {topic} cannot be read: {error.args[0].str()}") from error

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._consumer.close()

    @property
    def total(self) -> int:
        return sum(end - low for low, end in self.ends.values())

    def looked(self, cursor: str) -> int:
        """How many records stand before `cursor`; all before "", which is the end."""
        place = parse_place(cursor)
        if place is None:
            return self.total
        before = sum(end - low for partition, (low, end) in self.ends.items() if partition < place[0])
        low, end = self.ends.get(place[0], (0, 0))
        return before + min(max(place[1] - low, 0), end - low)

    def records(self, cursor: str, starts: Mapping[int, int] | None = None) -> Iterator[StoredRecord]:
        """From `cursor` on ("": the beginning). `starts`: only these partitions, each from this offset on."""
        at_partition, at_offset = parse_place(cursor) or (0, 0)
        for partition, (low, end) in self.ends.items():
            if partition < at_partition or (starts is not None and partition not in starts):
                continue
            first = max(low, 0 if starts is None else starts[partition])
            if partition == at_partition:
                first = max(first, at_offset)
            yield from self._read(partition, Span(first, end))

    def newest_first(self, partition: int, below: int | None = None) -> Iterator[StoredRecord]:
        """From the record before the offset `below` on (None: the last one), back to the first. Kafka reads forwards only, so in pieces."""
        low, end = self.ends.get(partition, (0, 0))
        stop, count = end if below is None else min(below, end), FIRST_PIECE_RECORDS
        while stop > low:
            piece = list(self._read(partition, Span(max(low, stop - count), stop)))
            yield from reversed(piece)
            stop = max(low, stop - count)
            size_bytes = sum(len(record.value) for record in piece) // max(1, len(piece))
            count = max(1, min(4 * count, PIECE_BYTES_MAX // max(1, size_bytes)))

    def _read(self, partition: int, span: Span) -> Iterator[StoredRecord]:
        for _, messages, _ in read_spans(self._consumer, {(self._topic, partition): span}, silence_s=self._timeout_s):
            for message in messages:
                yield StoredRecord(
                    partition,
                    message.offset() or 0,
                    message.timestamp()[1],
                    message.key() or b"",
                    message.value() or b"",
                )
