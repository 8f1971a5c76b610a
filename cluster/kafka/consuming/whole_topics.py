"""Follows whole topics, without making new records wait for the old ones.

One consumer starts at the ends of the partitions. A second one reads the *backlog*, the records before those ends, and
is closed when it is done.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, TopicPartition

from quorate.cluster.kafka.access.clients import QUIET, new_consumer, next_messages
from quorate.cluster.kafka.access.topic_metadata import topic_metadata
from quorate.cluster.kafka.consuming.fetch_pauses import FetchPauses
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.queries.lag import partitions_in
from quorate.cluster.kafka.queries.search import (
    Row,
    assign_step,
    partition_of_message,
    poll_step,
    row_of,
    span_consumer,
)
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import reading_group

POLL_S = 0.2
BACKLOG_POLL_S = 0.01
PROPERTIES = QUIET | {
    "auto.offset.reset": "earliest",  # if records were deleted in the meantime
    "fetch.queue.backoff.ms": 10,  # by default, fetching pauses for a second whenever the local queue is full
    "reconnect.backoff.max.ms": 1_000,
}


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
        self._backlog: tuple[Consumer, Cursor] | None = None
        if backlog:
            consumer = span_consumer(kafka, group=reading_group(topics[0]))
            with suppress(KafkaException):
                topic_metadata(consumer, topics, timeout_s)  # otherwise the first read starts a second later
            self._backlog = consumer, Cursor(backlog)
            assign_step(*self._backlog)

    def poll(self, pauses: FetchPauses) -> Iterator[Rows]:
        """Yield the new records, and then a part of the backlog."""
        if arrived := next_messages(self._consumer, 0 if self._backlog else POLL_S):
            records = self._errors.records(arrived)
            for partition, batch in groupby(records, partition_of_message):
                rows = list(map(row_of, batch))
                yield Rows(partition, rows, rows[-1][0] + 1, is_backlog=False)
        if self._backlog is None:
            pauses.wait(self._consumer, arrived)
        else:
            consumer, cursor = self._backlog
            for partition, messages, span in poll_step(consumer, cursor, BACKLOG_POLL_S):
                cursor.advance(partition, span.stop)
                yield Rows(partition, list(map(row_of, messages)), span.stop, is_backlog=True)
            if cursor.is_finished:
                self._backlog = None
                consumer.close()

    def close(self) -> None:
        self._consumer.close()
        if self._backlog is not None:
            self._backlog[0].close()


def whole_topics_consumer(
    kafka: KafkaAccess | str,
    topics: Sequence[str],
    *,
    timeout_s: float,
    starts: Mapping[PartitionId, int] | None = None,
) -> Consumer:
    """Return a consumer that is assigned all partitions of `topics`. Raises `Unavailable`.

    It reads each partition from its offset in `starts`, or else from its beginning.
    """
    consumer = new_consumer(kafka, reading_group(topics[0]), PROPERTIES)
    try:
        partitions = partitions_in(consumer, topics, timeout_s)
    except KafkaException as error:
        consumer.close()
        raise Unavailable(f"no Kafka broker answers at {kafka} within {timeout_s:g} s") from error
    consumer.assign([TopicPartition(*each, (starts or {}).get(each, OFFSET_BEGINNING)) for each in partitions])
    return consumer
