"""Reads the results and dead-letter topics on every node, and answers queries from an index of them.

Results are stored in Kafka, so they outlive every node. `result_index.py` describes what a node keeps in memory. For
dead tasks, the reader tracks which exist, which are settled, and where the newest are stored. A record with `FLOOR_KEY`
in the results topic is not a result. It publishes the *floor*, the key below which results may have expired. Kafka
keeps results for their TTL plus some *slack*.

A key is the integer that identifies a task. Keys are issued in ascending order by the ledger, the state that Raft
replicates. A dead task is *settled* once an operator has retried or discarded it. A *span* is a range of offsets in one
partition.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Mapping, Sequence, Set
from typing import NamedTuple, TypeVar

from quorate.cluster.engine.outcomes.result_index import BoundedCache, Found, ResultIndex, Span, slack_s
from quorate.cluster.engine.outcomes.settled_dead import SettledDead
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.queries.topic_slice import TopicSlice
from quorate.cluster.kafka.topics.topic_admin import keep_for
from quorate.cluster.kafka.writing.producer import TaskProducer, record_position, whole_topics_consumer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.formats.envelope import decode_key, encode_key
from quorate.cluster.watched_thread import WatchedThread

ERRORS_MAX = 100_000
ERRORS_BYTES_MAX = 32 * 1024 * 1024
FLOOR_KEY = b"floor"
START_TIMEOUT_S = 5.0
POLL_S = 0.2
UPKEEP_EVERY_S = 1.0
LEDGER_TIMEOUT_S = 1.0
FLOORS_PER_SLACK = 4  # the floor is published this many times per retention slack
FLOOR_TRUST_DIVISOR = 2  # a floor younger than slack / 2 is trusted: Kafka still has what expired since

RecordPosition = tuple[int, int]  # partition and offset
Answer = TypeVar("Answer")
_log = logging.getLogger(__name__)


class _Floor(NamedTuple):
    """A floor, and when a node published it."""

    at_ms: int = 0
    floor: int = 0


class _DeadTask(NamedTuple):
    reason: str
    place: RecordPosition
    classes: tuple[str, ...]  # of its exception


class ResultReader:
    """The `results` thread and its index. Thread-safe. `producer` must use `acks=all`.

    `handed_out(timeout_s)` returns the lowest key that was never reserved, or None without a quorum.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        results_topic: str,
        dead_topic: str,
        producer: TaskProducer,
        *,
        ttl_s: float,
        handed_out: Callable[[float], int | None],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._kafka, self._results_topic, self._dead_topic = kafka, results_topic, dead_topic
        self._producer, self._ttl_s, self._slack_ms = producer, ttl_s, int(slack_s(ttl_s) * 1000)
        self._high_water = handed_out
        self._ends = TopicEnds(kafka, [results_topic, dead_topic])
        self._lock = threading.Lock()
        self._progress = threading.Condition(self._lock)
        self._fetch_lock = threading.Lock()
        self._next_offsets: dict[tuple[str, int], int] = {}  # (topic, partition) -> the next offset to index
        self._index = ResultIndex(ttl_s)
        self._errors: BoundedCache[_DeadTask] = BoundedCache(
            lambda item: len(item.reason), items_max=ERRORS_MAX, bytes_max=ERRORS_BYTES_MAX
        )
        self._settled = SettledDead()
        self._has_floor = False  # the index accounts for results that were deleted before this node read them
        self._trusts_floors = True
        self._floor = _Floor()  # the newest published floor
        self._published_ms = 0
        self._upkeep_at = 0.0
        self._thread = WatchedThread("results", self._run, failed)
        self.start, self.stop = self._thread.start, self._thread.stop

    def find(self, key: int) -> Found:
        """Look up a result in memory. The answer has the value, the spans to `fetch`, or the fact that it is gone."""
        with self._lock:
            return self._index.find(key, _now_ms())

    def fetch(self, wanted: Mapping[int, Sequence[Span]], timeout_s: float) -> dict[int, Found]:
        """Read results from the spans that `find` returned for each key. Keys not read in time are omitted."""
        deadline = time.monotonic() + timeout_s
        if not self._fetch_lock.acquire(timeout=timeout_s):  # one fetch at a time bounds the cost
            return {}
        try:
            with TopicSlice(self._kafka, self._results_topic, timeout_s=timeout_s) as topic:
                return self._read_spans(topic, wanted, deadline)
        except Unavailable as error:
            _log.debug("results_not_fetched why=%s", error)
            return {}
        finally:
            self._fetch_lock.release()

    def _read_spans(self, topic: TopicSlice, wanted: Mapping[int, Sequence[Span]], deadline: float) -> dict[int, Found]:
        """Return each key's newest result, or that it is gone. Keys with a span that was not read are omitted."""
        spans = {span for key_spans in wanted.values() for span in key_spans}
        values: dict[int, tuple[int, Found]] = {}  # with timestamps, because the newest result wins
        for span in spans:
            if time.monotonic() >= deadline:
                unread = {key for key, key_spans in wanted.items() if span in key_spans}
                wanted = {key: key_spans for key, key_spans in wanted.items() if key not in unread}
                continue
            place = f"{span.partition}:{span.first}"
            for record in topic.records(place, {span.partition: span.first}):
                if record.offset >= span.stop:
                    break
                key = int.from_bytes(record.key, "big") if record.key != FLOOR_KEY else 0
                if key in wanted and record.stored_ms >= values.get(key, (0, None))[0]:
                    has_expired = self._index.has_expired(record.stored_ms, _now_ms())
                    found = Found(is_gone=True) if has_expired else Found(record.value)
                    values[key] = record.stored_ms, found
        return {key: values[key][1] if key in values else Found(is_gone=True) for key in wanted}

    def error(self, key: int) -> tuple[str, tuple[str, ...]] | None:
        """Return why a task died and the classes of its exception, or None if that is not in memory."""
        with self._lock:
            found = self._errors.get(key)
        return None if found is None else (found.reason, found.classes)

    def dead_places(self, keys: Sequence[int]) -> dict[int, RecordPosition | None]:
        """Return the position of each of `keys` that is in the dead-letter topic, or None where it was evicted."""
        with self._lock:
            found = {key: self._errors.get(key) for key in keys if self._settled.knows(key)}
        return {key: None if one is None else one.place for key, one in found.items()}

    def is_settled(self, key: int, place: str) -> bool:
        """Return whether a dead record was retried or discarded. `key` is 0 for a record that is not a task."""
        with self._lock:
            return self._settled.has(key, place)

    def dead_open(self, keys_max: int) -> tuple[int, list[int]]:
        """Return the number of unsettled dead records, and their keys if there are at most `keys_max`."""
        with self._lock:
            count = self._settled.open_count()
            return count, self._settled.open_keys() if count <= keys_max else []

    def has_read_all(self, timeout_s: float) -> bool:
        """Wait until every record that Kafka acknowledged before this call is indexed. Return False on a timeout."""
        return self._has_read({self._results_topic, self._dead_topic}, timeout_s)

    def has_read_all_dead(self, timeout_s: float) -> bool:
        """Like `has_read_all`, but only for the dead-letter topic, because the results may have a large backlog."""
        return self._has_read({self._dead_topic}, timeout_s)

    def _has_read(self, topics: Set[str], timeout_s: float) -> bool:
        try:
            ends = {place: end for place, end in self._ends.read(timeout_s).items() if end > 0 and place[0] in topics}
        except Unavailable:
            return False
        needs_floor = self._results_topic in topics
        with self._progress:
            return self._progress.wait_for(
                lambda: (
                    (self._has_floor or not needs_floor)
                    and all(self._next_offsets.get(place, 0) >= end for place, end in ends.items())
                ),
                timeout_s,
            )

    def _run(self) -> None:
        """Set the retention of results, and then index both topics from their beginning until the node stops."""
        if self._retry_until_available(self._ends.read) is None:  # retention is set only once, so wait for Kafka first
            return
        reason = keep_for(self._kafka, self._results_topic, self._ttl_s + self._slack_ms / 1000, self._slack_ms / 1000)
        if reason is not None:
            self._trusts_floors = False  # Kafka may delete results before their time
            _log.warning("results_kept_as_the_topic_says why=%s", reason)
        begins, ends = self._retry_until_available(self._ends.begins), self._retry_until_available(self._ends.read)
        both = [self._results_topic, self._dead_topic]
        consumer = self._retry_until_available(
            lambda timeout_s: whole_topics_consumer(self._kafka, both, timeout_s=timeout_s)
        )
        if begins is None or ends is None or consumer is None:
            return
        with self._lock:
            self._next_offsets = dict(begins)
            # If every partition still starts at offset 0, nothing was deleted and no floor is needed.
            self._has_floor = not any(self._only_results(begins).values())
        try:
            while not self._thread.stopping.is_set():
                first = consumer.poll(POLL_S)
                messages = [] if first is None else [first, *consumer.consume(500, 0)]
                with self._progress:
                    for message in messages:
                        if message.error() is None:
                            topic, partition, offset = record_position(message)
                            at_ms, raw_key, value = message.timestamp()[1], message.key(), message.value()
                            if topic == self._dead_topic:
                                self._index_dead((partition, offset), raw_key or b"", value or b"")
                            elif raw_key == FLOOR_KEY:
                                self._index_floor(at_ms, value)
                            else:
                                self._index_result((partition, offset), at_ms, raw_key, value or b"")
                            self._next_offsets[topic, partition] = offset + 1
                    self._progress.notify_all()
                self._upkeep(ends)
        finally:
            consumer.close()
            self._ends.close()

    def _retry_until_available(self, request: Callable[[float], Answer]) -> Answer | None:
        """Retry `request` until Kafka answers, as a new topic may have no leader yet. Return None if the node stops."""
        while not self._thread.stopping.is_set():
            try:
                return request(START_TIMEOUT_S)
            except Unavailable as error:
                _log.info("results_not_read_yet why=%s", error)
                self._thread.stopping.wait(POLL_S)
        return None

    def _index_result(self, place: RecordPosition, at_ms: int, raw_key: bytes | None, value: bytes) -> None:
        try:
            key = decode_key(raw_key)
        except RecordError:
            return
        self._index.read(*place, at_ms, key, value, _now_ms())

    def _index_dead(self, place: RecordPosition, raw_key: bytes, value: bytes) -> None:
        one = decode_dead(value)
        self._settled.read(raw_key, one)
        if isinstance(one, DeadRecord) and len(raw_key) == 8:  # the reason is kept even after it is settled
            self._errors.put(int.from_bytes(raw_key, "big"), _DeadTask(one.reason, place, one.classes))

    def _index_floor(self, at_ms: int, value: bytes | None) -> None:
        with contextlib.suppress(RecordError):
            self._floor = max(self._floor, _Floor(at_ms, decode_key(value)))

    def _upkeep(self, ends: Mapping[tuple[str, int], int]) -> None:
        """Periodically expire results, and find or publish the floor. `ends` are the end offsets at startup."""
        if time.monotonic() < self._upkeep_at:
            return
        self._upkeep_at = time.monotonic() + UPKEEP_EVERY_S
        self._ends.close_if_idle()
        now_ms = _now_ms()
        with self._lock:
            self._index.expire(now_ms)
        # The floor can only be found or published once the results that existed at startup are indexed.
        if not all(self._next_offsets.get(place, 0) >= end for place, end in self._only_results(ends).items()):
            return
        if not self._has_floor:
            self._find_floor(now_ms)
        elif (
            self._index.floor
            and max(self._published_ms, self._floor.at_ms) < now_ms - self._slack_ms // FLOORS_PER_SLACK
        ):
            self._published_ms = now_ms
            record = (FLOOR_KEY, encode_key(self._index.floor))
            self._producer.send(self._results_topic, [record], _log_floor_errors)

    def _find_floor(self, now_ms: int) -> None:
        """Find the key below which Kafka may have deleted results before this node could read them."""
        published = self._floor
        is_trusted = self._trusts_floors and published.at_ms > now_ms - self._slack_ms // FLOOR_TRUST_DIVISOR
        floor = published.floor if is_trusted else self._high_water(LEDGER_TIMEOUT_S)
        if floor is None:
            return  # no quorum; the next call tries again
        with self._progress:
            self._index.miss_below(floor)
            self._has_floor = True
            self._progress.notify_all()

    def _only_results(self, places: Mapping[tuple[str, int], int]) -> dict[tuple[str, int], int]:
        return {place: offset for place, offset in places.items() if place[0] == self._results_topic}


def _log_floor_errors(answers: Sequence[tuple[int, str | None]]) -> None:
    for _, reason in answers:
        if reason is not None:
            _log.debug("floor_of_results_not_told why=%s", reason)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
