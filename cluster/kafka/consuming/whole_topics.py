"""Follows whole topics, without making new records wait for the old ones.

One consumer starts at the ends of the partitions. A second one reads the *backlog*, the records before those ends, and
is closed when it is done.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaException, Message

from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.queries.span_reader import SpanReading, partition_of_message, span_consumer
from quorate.cluster.kafka.writing.producer import whole_topics_consumer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import reading_group

POLL_S = 0.2
BACKLOG_POLL_S = 0.01
BATCH_RECORDS = 2_000

Row = tuple[int, int, bytes, bytes]  # a record's offset, timestamp, key and value


class Rows(NamedTuple):
    """Consecutive records of a partition. Reading continues at the offset `stop`."""

    partition: PartitionId
    rows: list[Row]
    stop: int
    is_backlog: bool


class WholeTopics:
    """Reads each partition from its offset in `starts`, and its span in `backlog`. Raises `Unavailable`."""

    def __init__(
        self,
        kafka: KafkaAccess | str,
        starts: Mapping[PartitionId, int],
        backlog: Mapping[PartitionId, Span],
        errors: ReaderErrors,
        timeout_s: float,
    ) -> None:
        topics, self._errors = sorted({topic for topic, _ in starts}), errors
        self._consumer = whole_topics_consumer(kafka, topics, timeout_s=timeout_s, starts=starts)
        self._backlog: tuple[Consumer, SpanReading] | None = None
        if backlog:
            consumer = span_consumer(kafka, group=reading_group(topics[0]))
            with suppress(KafkaException):
                consumer.list_topics(timeout=timeout_s)  # otherwise the first read starts a second later
            self._backlog = consumer, SpanReading(consumer, backlog)

    def poll(self) -> Iterator[Rows]:
        """Yield the new records, and then a part of the backlog."""
        if (first := self._consumer.poll(0 if self._backlog else POLL_S)) is not None:
            records = self._errors.records([first, *self._consumer.consume(BATCH_RECORDS, 0)])
            for partition, batch in groupby(records, partition_of_message):
                rows = _rows(list(batch))
                yield Rows(partition, rows, rows[-1][0] + 1, is_backlog=False)
        if self._backlog is not None:
            consumer, reading = self._backlog
            for partition, messages, span in reading.poll(BACKLOG_POLL_S):
                yield Rows(partition, _rows(messages), span.stop, is_backlog=True)
            if not reading.remaining:
                self._backlog = None
                consumer.close()

    def close(self) -> None:
        self._consumer.close()
        if self._backlog is not None:
            self._backlog[0].close()


def _rows(messages: Sequence[Message]) -> list[Row]:
    return [(one.offset() or 0, one.timestamp()[1], one.key() or b"", one.value() or b"") for one in messages]
