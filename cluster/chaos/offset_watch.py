"""What would be read again if all nodes died now: asked of Kafka every few seconds, and never of a node (shell).

A task may leave one topic for another: another lane, a delay tier, the parked topic. Its new record is stored before the offset passes the
old one. So the offsets are read first and the ends after them: then each task that has not run has a record between the two.
"""

from __future__ import annotations

import time
from contextlib import closing, suppress

from confluent_kafka import Consumer, KafkaException

from quorate.cluster.chaos.history import OffsetSample
from quorate.cluster.kafka.lag import LagReader
from quorate.cluster.kafka.span_reader import read_spans, span_consumer
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.records import Span
from quorate.cluster.values.topics import topics_by_group
from quorate.cluster.watched_thread import WatchedThread

SAMPLE_EVERY_S = 4.0  # slow tasks run for ten seconds at least: each is met twice
ANSWER_S = 3.0
STOP_S = 10 * ANSWER_S  # a sample asks several questions


class OffsetWatch:
    """`kafka`: the brokers themselves, not their proxies."""

    def __init__(self, kafka: str, prefix: str) -> None:
        self.samples: list[OffsetSample] = []
        self._kafka, self._groups = kafka, topics_by_group(prefix)
        self._errors: list[BaseException] = []
        self._thread = WatchedThread("chaos-offsets", self._run, self._errors.append)
        self.start = self._thread.start

    def stop(self) -> None:
        """Raises `Unavailable` if it had ended before: its judge would have seen only a part of the run."""
        self._thread.stop(STOP_S)
        if self._errors:
            raise Unavailable(f"offsets could not be watched: {self._errors[0]!r}") from self._errors[0]

    def _run(self) -> None:
        with closing(LagReader(self._kafka, self._groups)) as lag, closing(span_consumer(self._kafka)) as consumer:
            while not self._thread.stopping.wait(SAMPLE_EVERY_S):
                with suppress(Unavailable, KafkaException):  # brokers are struck too
                    self.samples.append(sample_offsets(lag, consumer))


def sample_offsets(lag: LagReader, consumer: Consumer) -> OffsetSample:
    """Raises `Unavailable` or `KafkaException` unless every record was read: a part would make the other tasks look passed."""
    began_s = time.time()
    topics = lag.read(ANSWER_S).keys()
    if unknown := topics - {topic for topic, _ in lag.ends}:
        raise Unavailable(f"Kafka does not name the partitions of {min(unknown)}")
    spans = {place: Span(lag.committed.get(place, 0), end) for place, end in lag.ends.items()}
    pieces = read_spans(consumer, spans, silence_s=ANSWER_S)
    keys = [int.from_bytes(message.key() or b"", "big") for _, messages, _ in pieces for message in messages]
    if len(keys) != sum(max(0, span.stop - span.first) for span in spans.values()):
        raise Unavailable("records were deleted while they were read")
    return OffsetSample(began_s=began_s, ended_s=time.time(), open_keys=frozenset(keys))
