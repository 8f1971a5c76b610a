"""Where does the record of a waiting task stand, and what does it say? Read from Kafka by the node that is asked (shell).

A key goes to one partition of each topic, so that is read first, from where the consumers have come to. A record that was passed on to a
node with its handler stands in another one, so the rest is read too, as far as the time allows.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.queries.span_reader import read_spans, span_consumer
from quorate.cluster.kafka.writing.partitioner import keys_together, partition_of
from quorate.cluster.values.envelope import Envelope, decode_envelope, encode_key
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.parked_record import decode_parked
from quorate.cluster.values.records import PartitionId, Span
from quorate.cluster.values.topics import parked_topic, task_topics

FIND_S = 3.0


class StoredTask(NamedTuple):
    """`is_parked`: it waits beside its lane: its handler is paused or missing, its key is held or in doubt."""

    lane: str
    envelope: Envelope
    is_parked: bool


class StoredTasks:
    """Thread-safe; one question reads at a time. `committed()`: up to where each partition is done with, as far as known."""

    def __init__(
        self, kafka: KafkaAccess | str, prefix: str, *, committed: Callable[[], Mapping[PartitionId, int]]
    ) -> None:
        self._kafka, self._parked, self._committed = kafka, parked_topic(prefix), committed
        self._ends = TopicEnds(kafka, [*task_topics(prefix), self._parked])
        self._reading = threading.Lock()

    def find(self, key: int, timeout_s: float) -> tuple[StoredTask | None, bool]:
        """And whether all was looked through. Raises `Unavailable`."""
        deadline = time.monotonic() + min(timeout_s, FIND_S)
        if not self._reading.acquire(timeout=max(0.0, deadline - time.monotonic())):
            return None, False
        try:
            return self._find(encode_key(key), deadline)
        finally:
            self._reading.release()

    def _find(self, key: bytes, deadline: float) -> tuple[StoredTask | None, bool]:
        committed, ends = self._committed(), self._ends.read(_left_s(deadline))
        spans = {place: Span(committed.get(place, 0), end) for place, end in ends.items()}
        counts: dict[str, int] = {}
        for topic, _ in ends:
            counts[topic] = counts.get(topic, 0) + 1
        own = {place for place in spans if place[1] == partition_of(key, keys_together(place[0]), counts[place[0]])}
        consumer = span_consumer(self._kafka)
        try:
            for chosen in (own, spans.keys() - own):
                part = {place: spans[place] for place in chosen if spans[place].first < spans[place].stop}
                for (topic, _), messages, _ in read_spans(consumer, part, silence_s=_left_s(deadline)):
                    for message in messages:
                        if message.key() == key and (found := self._read(topic, message.value())) is not None:
                            return found, True
                    if time.monotonic() >= deadline:
                        return None, False
            return None, True
        finally:
            consumer.close()

    def _read(self, topic: str, value: bytes | None) -> StoredTask | None:
        try:
            if topic == self._parked:
                lane, _, record = decode_parked(value)
                return StoredTask(lane, decode_envelope(record), is_parked=True)
            return StoredTask(topic.split(".")[-2], decode_envelope(value), is_parked=False)
        except RecordError:
            return None


def _left_s(deadline: float) -> float:
    return max(0.1, deadline - time.monotonic())
