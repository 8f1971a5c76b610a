"""What stands in topics and is not completed by their group, for those who look through it now and then (shell)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from types import TracebackType
from typing import Self

from confluent_kafka import KafkaException, TopicPartition

from quorate.cluster.kafka.access.kafka_retry import stands_between
from quorate.cluster.kafka.queries.group_offsets import committed_of
from quorate.cluster.kafka.queries.span_reader import read_spans, span_consumer
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.records import PartitionId, Span

Record = tuple[bytes | None, bytes | None]  # key and value


class OpenRecords:
    """For one thread, within `with`. Raises `Unavailable` when Kafka does not answer within `timeout_s`."""

    def __init__(self, kafka: KafkaAccess | str, topics: Sequence[str], *, group: str, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._consumer = span_consumer(kafka, group=group)
        try:
            self._spans = {topic: self._open(topic) for topic in topics}
        except KafkaException as error:
            self._consumer.close()
            raise Unavailable(f"{topics[0]} cannot be read: {error.args[0].str()}") from error

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._consumer.close()

    @property
    def total(self) -> int:
        return sum(span.stop - span.first for spans in self._spans.values() for span in spans.values())

    def read(self) -> Iterator[Sequence[Record]]:
        """Piece by piece, one topic after another."""
        for spans in self._spans.values():
            for _, messages, _ in read_spans(self._consumer, spans, silence_s=self._timeout_s):
                yield [(message.key(), message.value()) for message in messages]

    def _open(self, topic: str) -> dict[PartitionId, Span]:
        described = self._consumer.list_topics(topic, timeout=self._timeout_s).topics.get(topic)
        parts = [TopicPartition(topic, number) for number in (described.partitions if described is not None else ())]
        spans: dict[PartitionId, Span] = {}
        for part in committed_of(self._consumer, parts, self._timeout_s) if parts else ():
            low, end = stands_between(self._consumer, TopicPartition(topic, part.partition), self._timeout_s)
            spans[topic, part.partition] = Span(min(max(low, part.offset), end), end)
        return spans
