"""The keys of all tasks that would be read again if all nodes died now (shell).

A task may leave one topic for another: another lane, a delay tier, the parked topic. Its new record is stored before the offset passes the
old one. So the offsets are read first and the ends after them: then each task that has not run has a record between the two.
"""

from __future__ import annotations

from confluent_kafka import KafkaException

from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.kafka.queries.span_reader import read_spans, span_consumer
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.records import Span
from quorate.cluster.values.topics import topics_by_group


class UncommittedKeys:
    """For one thread."""

    def __init__(self, kafka: str, prefix: str) -> None:
        self._lag, self._consumer = LagReader(kafka, topics_by_group(prefix)), span_consumer(kafka)

    def close(self) -> None:
        self._consumer.close()
        self._lag.close()

    def read(self, answer_s: float) -> frozenset[int]:
        """`answer_s`: for each of its questions. Raises `Unavailable` unless every record was read."""
        lag = self._lag
        topics = lag.read(answer_s).keys()
        if unknown := topics - {topic for topic, _ in lag.ends}:
            raise Unavailable(f"Kafka has no partition metadata for {min(unknown)}")
        spans = {place: Span(lag.committed.get(place, 0), end) for place, end in lag.ends.items()}
        try:
            pieces = read_spans(self._consumer, spans, silence_s=answer_s)
            keys = [int.from_bytes(message.key() or b"", "big") for _, messages, _ in pieces for message in messages]
        except KafkaException as error:
            raise Unavailable(f"the topics cannot be read: {error}") from error
        if len(keys) != sum(max(0, span.stop - span.first) for span in spans.values()):
            raise Unavailable("records were deleted while they were being read: try again")
        return frozenset(keys)
