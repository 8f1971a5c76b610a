"""Reads the records at chosen offsets, which may be far apart."""

from __future__ import annotations

from collections import deque
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from itertools import pairwise

from quorate.cluster.kafka.access.clients import reading
from quorate.cluster.kafka.access.topic_metadata import topic_metadata
from quorate.cluster.kafka.queries.span_reader import read_spans, span_consumer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import reading_group

GAP_RECORDS_MAX = 5000  # reading through a smaller gap is faster than seeking past it


def read_chosen(
    kafka: KafkaAccess | str, offsets: Mapping[PartitionId, Sequence[int]], *, timeout_s: float
) -> Generator[tuple[PartitionId, int, bytes, bytes]]:
    """Yield the partition, offset, key and value for each of these ascending offsets. Raises `Unavailable`.

    The key and value are empty if Kafka no longer has the record.
    """
    unread = {partition: deque(some) for partition, some in offsets.items() if some}
    if not unread:
        return
    topic, _ = next(iter(unread))
    with reading("the tasks in Kafka"), closing(span_consumer(kafka, group=reading_group(topic))) as consumer:
        # Otherwise the first read starts a second later.
        topic_metadata(consumer, {topic for topic, _ in unread}, timeout_s)
        while spans := {partition: _next_span(left) for partition, left in unread.items() if left}:
            for partition, messages, span in read_spans(consumer, spans, silence_s=timeout_s):
                found = {one.offset(): (one.key() or b"", one.value() or b"") for one in messages}
                while unread[partition] and unread[partition][0] < span.stop:
                    offset = unread[partition].popleft()
                    yield partition, offset, *found.get(offset, (b"", b""))


def _next_span(offsets: deque[int]) -> Span:
    """Return the range from the first offset up to the first gap that is worth seeking past."""
    last = next((one for one, following in pairwise(offsets) if following - one > GAP_RECORDS_MAX), offsets[-1])
    return Span(offsets[0], last + 1)
