"""Reads the results topic and the dead-letter topic on every node, and answers queries from an index of them.

Results are stored in Kafka, so they outlive every node. A background thread reads both topics from the beginning, and
indexes each record under its task's *key*, an integer ID that the cluster issues in ascending order. For a result, the
index keeps the value or the offsets at which to read it again. For a dead task, it keeps the error, and whether the
task is *settled*, which means that an operator has retried or discarded it.

A task that returns None stores no result, so a missing result normally means None. But it can also mean that Kafka
deleted the result before this node started, and such a result must be reported as gone. The *floor* separates the two
cases: it is a key above all keys whose results have expired. With a floor of 500, a missing result is None for task
700, but may have been deleted for task 300.

A node that has just started gets its floor from the nodes that ran before it:

1. Running nodes periodically publish their floor in the results topic.
2. Kafka keeps each result for some extra time after its TTL, called the *slack*. A floor above the result's key is
   therefore published before Kafka deletes the result.
3. The new node adopts the newest published floor if it is recent. Otherwise any result so far may have been deleted, so
   its floor is the lowest key that has not been issued yet.

If the results topic is deleted and created again, the running nodes know which results it had. They write a floor of
a second kind, which only nodes that start later adopt.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from typing import NamedTuple, TypeVar

from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import set_retention
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer, record_position, whole_topics_consumer
from quorate.cluster.node.dead_letters.settled_dead import SettledDead
from quorate.cluster.node.results.result_chunks import ResultChunks, StoredResult
from quorate.cluster.node.results.result_index import BoundedCache, Found, ResultIndex, Span, slack_s
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.formats.envelope import decode_key, encode_key
from quorate.cluster.watched_thread import WatchedThread

DEAD_TASKS_MAX = 100_000  # this and the next limit bound the cache of dead tasks
REASONS_BYTES_MAX = 32 * 1024 * 1024
FLOOR_KEY = b"floor"  # the Kafka key of the records that publish a floor
DELETED_FLOOR_KEY = b"deleted-below"  # the same for the floor of a deleted topic
REPUBLISH_MS = 10_000  # that floor is written again until it has been read back
TASK_KEY_BYTES = 8
START_TIMEOUT_S = 5.0
POLL_S = 0.2
IDENTITY_POLL_S = 0.02  # while the node waits for the topic IDs at its start
UPKEEP_EVERY_S = 1.0
QUORUM_TIMEOUT_S = 1.0
FLOORS_PER_SLACK = 4  # the floor is published this many times per slack period
# A published floor is recent if its age is below this fraction of the slack. Kafka then still has every result that
# expired after the floor was published.
RECENT_FLOOR_SLACK_FRACTION = 0.5

RecordPosition = tuple[int, int]  # partition and offset
Answer = TypeVar("Answer")
_log = logging.getLogger(__name__)


class _PublishedFloor(NamedTuple):
    """A floor that was read from the results topic, and when a node published it."""

    at_ms: int = 0
    key: int = 0


class _DeadTask(NamedTuple):
    reason: str
    position: RecordPosition
    exception_classes: tuple[str, ...]


class ResultReader:
    """The `results` thread and its index. Thread-safe. `producer` must use `acks=all`.

    `first_unissued_key(timeout_s)` asks the Raft group for the lowest key that it has never issued, and returns None
    without a quorum. `failed` is called with the exception if the thread dies. `watch` reports replaced topics.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        results_topic: str,
        dead_topic: str,
        producer: TaskProducer,
        *,
        ttl_s: float,
        first_unissued_key: Callable[[float], int | None],
        failed: Callable[[BaseException], None],
        watch: TopicWatch | None = None,
    ) -> None:
        watch = watch or TopicWatch(kafka)
        self._follower = TopicFollower(watch, [results_topic, dead_topic])
        self._errors = ReaderErrors(f"{results_topic} or {dead_topic}", watch.problems)
        self._kafka, self._results_topic, self._dead_topic = kafka, results_topic, dead_topic
        self._producer, self._ttl_s, self._slack_ms = producer, ttl_s, int(slack_s(ttl_s) * 1000)
        self._first_unissued_key = first_unissued_key
        self._topic_offsets = TopicEnds(kafka, [results_topic, dead_topic])
        self._lock = threading.Lock()
        self._index_changed = threading.Condition(self._lock)
        self._chunks = ResultChunks(kafka, results_topic)
        self._next_offsets: dict[tuple[str, int], int] = {}  # (topic, partition) -> the next offset to index
        self._index = ResultIndex(ttl_s)
        self._dead_tasks: BoundedCache[_DeadTask] = BoundedCache(
            lambda item: len(item.reason), items_max=DEAD_TASKS_MAX, bytes_max=REASONS_BYTES_MAX
        )
        self._settled = SettledDead()
        self._is_floor_known = False  # True once this node has adopted a floor, or found that it needs none
        self._has_retention_failed = False  # whether setting the results topic's retention failed
        self._newest_published = _PublishedFloor()  # by any node
        self._last_publish_ms = 0  # by this node
        self._unpublished_deleted_floor = 0
        self._has_seen_replacement = False  # of the results topic
        self._upkeep_at = 0.0
        self._thread = WatchedThread("results", self._run, failed)
        self.start, self.stop = self._thread.start, self._thread.stop

    def find(self, keys: Iterable[int]) -> dict[int, Found]:
        """Look up results in memory, without reading from Kafka.

        An answer has the result's value, or the offset ranges (*spans*) to pass to `fetch`, or says that it is gone.
        """
        with self._lock:
            return self._index.find(keys, _now_ms())

    def fetch(self, wanted: Mapping[int, Sequence[Span]], timeout_s: float) -> dict[int, Found]:
        """Return each key's newest result in its spans, or that it is gone. Keys not read in time are omitted."""
        unread = {span for spans in wanted.values() for span in spans}
        newest: dict[int, StoredResult] = {}
        for span, chunk in self._chunks.read(frozenset(unread), timeout_s):
            unread.remove(span)
            for key in chunk.keys() & wanted.keys():
                newest[key] = max(chunk[key], newest.get(key, chunk[key]))
        now_ms = _now_ms()
        return {
            key: self._index.unless_expired(*newest[key], now_ms) if key in newest else Found(is_gone=True)
            for key, spans in wanted.items()
            if unread.isdisjoint(spans)
        }

    def error(self, key: int) -> tuple[str, tuple[str, ...]] | None:
        """Return why a task died and the classes of its exception, or None if that is not in memory."""
        with self._lock:
            found = self._dead_tasks.get(key)
        return None if found is None else (found.reason, found.exception_classes)

    def dead_positions(self, keys: Sequence[int]) -> dict[int, RecordPosition | None]:
        """Return the position of each of `keys` that is in the dead-letter topic.

        The position is None if the task has been evicted from this node's cache of dead tasks.
        """
        with self._lock:
            found = {key: self._dead_tasks.get(key) for key in keys if self._settled.knows(key)}
        return {key: None if one is None else one.position for key, one in found.items()}

    def is_settled(self, key: int, position_text: str) -> bool:
        """Return whether a dead record was retried or discarded.

        A record that is not a valid task has the key 0, and is identified by `position_text`, as "PARTITION:OFFSET".
        """
        with self._lock:
            return self._settled.has(key, position_text)

    def unsettled_dead(self, keys_max: int) -> tuple[int, list[int]]:
        """Return the number of unsettled dead records, and their keys if there are at most `keys_max`."""
        with self._lock:
            count = self._settled.unsettled_count()
            return count, self._settled.unsettled_keys() if count <= keys_max else []

    def has_read_all(self, timeout_s: float) -> bool:
        """Wait until every record that Kafka acknowledged before this call is indexed. Return False on a timeout."""
        return self._has_read({self._results_topic, self._dead_topic}, timeout_s)

    def has_read_all_dead(self, timeout_s: float) -> bool:
        """Like `has_read_all`, but only for the dead-letter topic, because the results may have a large backlog."""
        return self._has_read({self._dead_topic}, timeout_s)

    def _has_read(self, topics: Set[str], timeout_s: float) -> bool:
        # Offsets say nothing if a topic was replaced, and a missing result would then be mistaken for None.
        is_verified = self._follower.begin_verify(timeout_s)
        try:
            all_ends = self._topic_offsets.read(timeout_s)
        except Unavailable:
            return False
        if not is_verified():
            return False
        ends = {(topic, partition): end for (topic, partition), end in all_ends.items() if end > 0 and topic in topics}
        needs_floor = self._results_topic in topics
        with self._index_changed:
            return self._index_changed.wait_for(
                lambda: (self._is_floor_known or not needs_floor) and self._has_indexed_up_to(ends), timeout_s
            )

    def _has_indexed_up_to(self, ends: Mapping[tuple[str, int], int]) -> bool:
        return all(self._next_offsets.get(topic_partition, 0) >= end for topic_partition, end in ends.items())

    def _run(self) -> None:
        """Index both topics from their beginning until the node stops, and start over if one is replaced."""
        with contextlib.closing(self._topic_offsets), contextlib.closing(self._chunks):
            while not self._thread.stopping.is_set():
                with self._lock:  # so that `_has_read` never sees the new identities together with the old offsets
                    self._forget(self._follower.take_replaced())
                if self._follower.knows_topics():
                    self._read_until_replaced()
                else:
                    self._thread.stopping.wait(IDENTITY_POLL_S)

    def _forget(self, replaced: Sequence[str]) -> None:
        """Forget everything that refers to offsets of these topics."""
        self._next_offsets = {one: offset for one, offset in self._next_offsets.items() if one[0] not in replaced}
        if replaced:
            self._topic_offsets.renew()
        if self._dead_topic in replaced:
            self._settled = SettledDead()
        if self._results_topic in replaced:
            self._index.forget_offsets()
            self._chunks.forget()
            self._has_seen_replacement, self._unpublished_deleted_floor = True, self._index.floor
            self._last_publish_ms = 0

    def _read_until_replaced(self) -> None:
        """Set the retention of results, and then index the records that have not been read yet."""
        # Retention is set only once for each topic, so wait for Kafka first.
        if self._retry_until_available(self._topic_offsets.read) is None:
            return
        retention_s, segment_s = self._ttl_s + self._slack_ms / 1000, self._slack_ms / 1000
        reason = set_retention(self._kafka, self._results_topic, retention_s, segment_s)
        self._has_retention_failed = reason is not None  # Kafka may delete results before a published floor covers them
        if reason is not None:
            _log.warning("results_kept_as_the_topic_says why=%s", reason)
        start_offsets = self._retry_until_available(self._topic_offsets.begins)
        end_offsets = self._retry_until_available(self._topic_offsets.read)
        if start_offsets is None or end_offsets is None:
            return
        both = [self._results_topic, self._dead_topic]
        consumer = self._retry_until_available(
            lambda timeout_s: whole_topics_consumer(self._kafka, both, timeout_s=timeout_s, starts=self._next_offsets)
        )
        if consumer is None:
            return
        with self._index_changed:
            self._next_offsets = start_offsets | self._next_offsets
            # If every partition still starts at offset 0, nothing was deleted and no floor is needed.
            self._is_floor_known |= not any(self._of_results_topic(start_offsets).values())
        with contextlib.closing(consumer):
            while not (self._thread.stopping.is_set() or self._follower.is_outdated):
                first = consumer.poll(POLL_S)
                records = self._errors.records([] if first is None else [first, *consumer.consume(500, 0)])
                with self._index_changed:
                    for record in records:
                        self._index_record(
                            *record_position(record), record.timestamp()[1], record.key(), record.value() or b""
                        )
                    self._index_changed.notify_all()
                self._upkeep(end_offsets)

    def _index_record(
        self, topic: str, partition: int, offset: int, at_ms: int, raw_key: bytes | None, value: bytes
    ) -> None:
        if topic == self._dead_topic:
            self._index_dead((partition, offset), raw_key or b"", value)
        elif raw_key == FLOOR_KEY:
            self._index_floor(at_ms, value)
        elif raw_key == DELETED_FLOOR_KEY:
            self._index_deleted_floor(value)
        else:
            self._index_result((partition, offset), at_ms, raw_key, value)
        self._next_offsets[topic, partition] = offset + 1

    def _retry_until_available(self, request: Callable[[float], Answer]) -> Answer | None:
        """Retry `request` until Kafka answers, as a new topic may have no leader yet.

        Return None if the node stops or a topic is replaced.
        """
        while not (self._thread.stopping.is_set() or self._follower.is_outdated):
            try:
                return request(START_TIMEOUT_S)
            except Unavailable as error:
                _log.info("results_not_read_yet why=%s", error)
                self._thread.stopping.wait(POLL_S)
        return None

    def _index_result(self, position: RecordPosition, at_ms: int, raw_key: bytes | None, value: bytes) -> None:
        try:
            key = decode_key(raw_key)
        except RecordError:
            return
        self._index.add(*position, at_ms, key, value, _now_ms())

    def _index_dead(self, position: RecordPosition, raw_key: bytes, value: bytes) -> None:
        """Index a record of the dead-letter topic, which is either a dead task or the settlement of one."""
        record = decode_dead(value)
        self._settled.add(raw_key, record)
        if isinstance(record, DeadRecord) and len(raw_key) == TASK_KEY_BYTES:  # stays cached even after it is settled
            self._dead_tasks.put(int.from_bytes(raw_key, "big"), _DeadTask(record.reason, position, record.classes))

    def _index_floor(self, at_ms: int, value: bytes | None) -> None:
        with contextlib.suppress(RecordError):
            self._newest_published = max(self._newest_published, _PublishedFloor(at_ms, decode_key(value)))

    def _index_deleted_floor(self, value: bytes) -> None:
        with contextlib.suppress(RecordError):
            floor = decode_key(value)
            if not self._has_seen_replacement:
                self._index.assume_gone_below(floor)
            elif floor >= self._unpublished_deleted_floor:
                self._unpublished_deleted_floor = 0

    def _upkeep(self, ends: Mapping[tuple[str, int], int]) -> None:
        """Periodically expire results, and adopt or publish a floor. `ends` are the end offsets at startup."""
        if time.monotonic() < self._upkeep_at:
            return
        self._upkeep_at = time.monotonic() + UPKEEP_EVERY_S
        self._topic_offsets.close_if_idle()
        self._chunks.close_if_idle()
        now_ms = _now_ms()
        with self._lock:
            self._index.expire(now_ms)
        # A floor can only be adopted or published once the results that existed at startup are indexed.
        if not self._has_indexed_up_to(self._of_results_topic(ends)):
            return
        if not self._is_floor_known:
            self._adopt_floor(now_ms)
        elif self._unpublished_deleted_floor:
            if now_ms >= self._last_publish_ms + REPUBLISH_MS:
                self._publish(DELETED_FLOOR_KEY, self._unpublished_deleted_floor, now_ms)
        elif (  # there is a floor to publish, and neither this node nor another has published one for a while
            self._index.floor
            and max(self._last_publish_ms, self._newest_published.at_ms) < now_ms - self._slack_ms // FLOORS_PER_SLACK
        ):
            self._publish(FLOOR_KEY, self._index.floor, now_ms)

    def _publish(self, kind: bytes, floor: int, now_ms: int) -> None:
        self._last_publish_ms = now_ms
        self._producer.send(self._results_topic, [(kind, encode_key(floor))], _log_floor_errors)

    def _adopt_floor(self, now_ms: int) -> None:
        """Give the index a floor: the published one if it is recent, or else the first key that was never issued."""
        published = self._newest_published
        is_recent = published.at_ms > now_ms - int(self._slack_ms * RECENT_FLOOR_SLACK_FRACTION)
        is_trusted = is_recent and not self._has_retention_failed
        floor = published.key if is_trusted else self._first_unissued_key(QUORUM_TIMEOUT_S)
        if floor is None:
            return  # no quorum; the next call tries again
        with self._index_changed:
            self._index.assume_gone_below(floor)
            self._is_floor_known = True
            self._index_changed.notify_all()

    def _of_results_topic(self, offsets: Mapping[tuple[str, int], int]) -> dict[tuple[str, int], int]:
        return {(topic, number): offset for (topic, number), offset in offsets.items() if topic == self._results_topic}


def _log_floor_errors(answers: Sequence[tuple[int, str | None]]) -> None:
    for _, reason in answers:
        if reason is not None:
            _log.debug("floor_of_results_not_told why=%s", reason)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
