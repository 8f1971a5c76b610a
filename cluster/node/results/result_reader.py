"""Reads the results topic and the dead-letter topic, and answers queries from an index of them.

A background thread indexes each record under its task's key. It follows new records from the moment it starts, and
reads the *backlog* of older ones in between, except for the results that the saved index covers. A new task's result is
therefore available at once, however much is stored. A non-voting node reads nothing until it gets a query, and
while nobody asks, a voter reads a steady stream of results in batches.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import TypeVar

from pyroaring import BitMap64

from quorate.cluster.atomic_files import replace_file
from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.consuming.fetch_pauses import FetchPauses
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.consuming.whole_topics import Rows, WholeTopics
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.queries.search import Row
from quorate.cluster.kafka.topics.topic_admin import set_retention
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.dead_letters.settled_dead import SettledDead, Unsettled
from quorate.cluster.node.results.floors import Floors
from quorate.cluster.node.results.result_chunks import ResultChunks
from quorate.cluster.node.results.result_index import Entry, Found, ResultIndex, Span, slack_s
from quorate.cluster.node.results.saved_index import SavedIndex
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.formats.envelope import keys_or_zeros
from quorate.cluster.values.formats.lost_result import LOST_RESULT
from quorate.cluster.values.log import records
from quorate.cluster.values.log.records import PartitionId
from quorate.cluster.values.log.topics import dead_topic, results_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.watched_thread import WatchedThread

STAMP_FILE = "results-topic.stamp"  # identifies the topic that this node last read
DEAD_TTL_S = 1e12  # dead-letter records do not expire
START_TIMEOUT_S = 5.0
POLL_S = 0.2
IDENTITY_POLL_S = 0.02  # while the node waits for the topic IDs at its start
UPKEEP_EVERY_S = 1.0
QUORUM_TIMEOUT_S = 1.0

Answer = TypeVar("Answer")
_log = logging.getLogger(__name__)


class ResultReader(WatchedThread):
    """The `results` thread and its indexes. Thread-safe. `producer` must use `acks=all`.

    `first_unissued_key(timeout_s)` asks the Raft group for the lowest key that it has never issued, and returns None
    without a quorum. `failed` is called with the exception if the thread dies. `watch` reports replaced topics.
    """

    def __init__(
        self,
        settings: NodeSettings,
        producer: TaskProducer,
        *,
        first_unissued_key: Callable[[float], int | None],
        failed: Callable[[BaseException], None],
        is_voter: Callable[[], bool] = lambda: True,
        watch: TopicWatch | None = None,
    ) -> None:
        kafka, ttl_s = settings.kafka_access, settings.result_ttl_s
        results, dead = results_topic(settings.prefix), dead_topic(settings.prefix)
        watch = watch or TopicWatch(kafka)
        self._is_rotated = threading.Event()  # the consumer must be replaced, to use new credentials
        watch.on_rotated.append(self._is_rotated.set)
        self._follower = TopicFollower(watch, [results, dead])
        self._errors = ReaderErrors(f"{results} or {dead}", watch.problems)
        self._kafka = kafka
        self._results_topic = results
        self._dead_topic = dead
        self._producer = producer
        self._ttl_s = ttl_s
        self._first_unissued_key = first_unissued_key
        self._is_voter = is_voter
        self._topic_offsets = TopicEnds(kafka, [results, dead])
        self._lock = threading.Lock()
        self._index_changed = threading.Condition(self._lock)
        self._index = ResultIndex(ttl_s)
        self._chunks = ResultChunks(kafka, results)
        self._dead_index = ResultIndex(DEAD_TTL_S)
        self._dead_chunks = ResultChunks(kafka, dead, _is_dead_record)
        self._settled = SettledDead()
        self._floors = Floors(self._index, int(slack_s(ttl_s) * 1000))
        self._saved = SavedIndex(settings.data_dir, ttl_s, self._index, self._floors)
        self._next_offsets: dict[PartitionId, int] = {}
        self._backlog: dict[PartitionId, records.Span] = {}  # the unread offsets below `_next_offsets`
        self._first_new_key: int | None = None  # this key and higher ones have no records in the backlog
        self._has_new_partitions = False
        self._stamp_path = settings.data_dir / STAMP_FILE
        self._saved_stamp = ""
        with suppress(OSError, ValueError):
            self._saved_stamp = self._stamp_path.read_text(encoding="ascii")
        self._upkeep_at = 0.0
        self._was_asked = threading.Event()
        self._wake = threading.Event()
        self._pauses = FetchPauses(self._wake, lambda: not self.stopping.is_set())
        super().__init__("results", self._run, failed, self._wake.set)

    def find(self, keys: Iterable[int], *, has_read_all: bool = False) -> dict[int, Found]:
        """Look up results in memory. Pass `has_read_all` if that method has just returned True for these keys.

        An answer has the result's value, or the offset ranges (*spans*) to pass to `fetch`. It says that a result is
        gone only with `has_read_all`, because a task with an old key may have just stored one that is not indexed yet.
        """
        self._pauses.hurry()
        with self._lock:
            found = self._index.find(keys, wall_clock_ms())
        return found if has_read_all else {key: Found() if one.is_gone else one for key, one in found.items()}

    def fetch(self, wanted: Mapping[int, Sequence[Span]], timeout_s: float) -> dict[int, Found]:
        """Return each key's newest result in its spans, or that it is gone. Keys not read in time are omitted."""
        newest, now_ms = self._chunks.newest(wanted, timeout_s), wall_clock_ms()
        with self._lock:
            is_complete = not self._has_backlog(self._results_topic)  # otherwise a real result may still turn up
        return {
            key: Found(is_gone=True) if stored is None else self._index.unless_expired(*stored, now_ms)
            for key, stored in newest.items()
            if is_complete or stored is None or stored.value != LOST_RESULT
        }

    def floor(self) -> int:
        """Return the key below which a missing result may count as gone, or an estimate until a floor is adopted."""
        return self._index.floor if self._floors.is_known else self._first_new_key or 0

    def aging_keys(self) -> BitMap64:
        """Return the keys whose newest results have reached about half of their TTL. Raises `Unavailable`."""
        with self._lock:
            if self._has_backlog(self._results_topic):
                raise Unavailable("the stored results have not all been read yet")
            older, newer = self._index.keys_by_age(wall_clock_ms())
        aging = BitMap64()
        for keys in older:  # outside the lock, because a day has many chunks
            aging |= keys
        for keys in newer:
            aging -= keys
        return aging

    def dead_records(self, keys: Sequence[int], timeout_s: float) -> dict[int, DeadRecord]:
        """Return the dead-letter records of those keys that are indexed and could be read in time."""
        with self._lock:
            found = self._dead_index.find(keys, wall_clock_ms())
        fetched = self._dead_chunks.newest({key: one.spans for key, one in found.items() if one.spans}, timeout_s)
        return {
            key: record
            for key, one in (found | fetched).items()
            if one is not None and one.value is not None and isinstance(record := decode_dead(one.value), DeadRecord)
        }

    def dead_positions(self, keys: Sequence[int]) -> list[tuple[int, int]]:
        """Return a partition and an offset at or shortly before each dead-letter record of these keys."""
        with self._lock:
            return [(span.partition, span.first) for spans in self._dead_index.spans(keys).values() for span in spans]

    def is_settled(self, key: int, position_text: str) -> bool:
        """Return whether a dead record was retried or discarded.

        A record that is not a valid task has the key 0, and is identified by `position_text`, as "PARTITION:OFFSET".
        """
        with self._lock:
            return self._settled.has(key, position_text)

    def unsettled_dead(self, handler: str = "") -> Unsettled | None:
        """Return the unsettled records of one handler or all, or None if this node has not read the whole topic."""
        with self._lock:
            return None if self._has_backlog(self._dead_topic) else self._settled.unsettled(handler)

    def unsettled_dead_by_handler(self) -> Mapping[str, BitMap64]:
        """Return the unsettled keys of each handler that has any, as far as this node has read the topic."""
        with self._lock:
            return self._settled.unsettled_by_handler()

    def has_read_all(self, timeout_s: float, lowest_key: int = 0) -> bool:
        """Wait until every result from `lowest_key` on that Kafka has acknowledged is indexed, or return False."""
        return self._has_read(self._results_topic, timeout_s, lowest_key)

    def has_read_all_dead(self, timeout_s: float, lowest_key: int = 0) -> bool:
        """Like `has_read_all`, for the dead-letter topic."""
        return self._has_read(self._dead_topic, timeout_s, lowest_key)

    def _has_read(self, topic: str, timeout_s: float, lowest_key: int) -> bool:
        self._was_asked.set()
        self._pauses.hurry()
        # Offsets say nothing if a topic was replaced, and a missing result would then be mistaken for None.
        is_verified = self._follower.begin_verify(timeout_s)
        try:
            ends = {one: end for one, end in self._topic_offsets.read(timeout_s).items() if one[0] == topic}
        except Unavailable:
            return False
        if not is_verified():
            return False

        def is_indexed() -> bool:
            is_whole = not self._has_backlog(topic) and (self._floors.is_known or topic == self._dead_topic)
            are_new = 0 < (self._first_new_key or 0) <= lowest_key
            return (is_whole or are_new) and all(self._next_offsets.get(one, -1) >= end for one, end in ends.items())

        with self._index_changed:
            self._has_new_partitions |= not ends.keys() <= self._next_offsets.keys()
            return self._index_changed.wait_for(is_indexed, timeout_s)

    def _has_backlog(self, topic: str) -> bool:
        return (topic, 0) not in self._next_offsets or any(name == topic for name, _ in self._backlog)

    def _run(self) -> None:
        """Index both topics until the node stops, and start over if one is replaced."""
        stopping = self.stopping
        while not (stopping.is_set() or self._is_voter() or self._was_asked.wait(POLL_S)):
            pass
        with closing(self._topic_offsets), closing(self._chunks), closing(self._dead_chunks):
            while not stopping.is_set():
                with self._lock:  # so that `_has_read` never sees the new identities together with the old offsets
                    for topic in self._follower.take_replaced():
                        self._forget(topic)
                if not self._follower.knows_topics():
                    stopping.wait(IDENTITY_POLL_S)
                elif self._plan_reading():
                    self._read_until_topics_change()

    def _forget(self, topic: str) -> None:
        """Forget everything that refers to offsets of this topic."""
        self._topic_offsets.renew()
        if topic == self._dead_topic:
            self._settled = SettledDead()
            self._dead_index.forget_offsets()
            self._dead_chunks.forget()
        else:
            self._index.forget_offsets()
            self._saved.forget_offsets()
            self._chunks.forget()
            self._floors.topic_replaced(had_read_all=not self._has_backlog(topic))
        self._next_offsets = {one: offset for one, offset in self._next_offsets.items() if one[0] != topic}
        self._backlog = {one: span for one, span in self._backlog.items() if one[0] != topic}

    def _plan_reading(self) -> bool:
        """Set the retention of results, and find the backlog of each new partition. Return False if interrupted."""
        # Retention is set only once for each topic, so wait for Kafka first.
        if self._retry_until_available(self._topic_offsets.read) is None:
            return False
        topic, slack = self._results_topic, slack_s(self._ttl_s)
        reason = set_retention(self._kafka, topic, self._ttl_s + slack, slack)
        self._floors.is_retention_set = reason is None
        if reason is not None:
            _log.warning("results_kept_as_the_topic_says why=%s", reason)
        begins = self._retry_until_available(self._topic_offsets.begins)
        ends = self._retry_until_available(self._topic_offsets.read)
        if begins is None or ends is None:
            return False
        stored = {one[1]: range(begins.get(one, 0), end) for one, end in ends.items() if one[0] == topic}
        if not (self._next_offsets or self._index.floor):
            begins |= {(topic, number): offset for number, offset in self._saved.load(stored, self._chunks).items()}
        with self._index_changed:
            is_first_read = not (self._next_offsets or self._floors.has_seen_replacement)
            if is_first_read and self._saved_stamp and self._stamp() not in ("", self._saved_stamp):
                self._floors.topic_replaced(had_read_all=False)  # while this node was stopped
            for one in ends.keys() - self._next_offsets.keys():
                self._next_offsets[one] = ends[one]
                if (first := begins.get(one, 0)) < ends[one]:
                    self._backlog[one] = records.Span(first, ends[one])
            self._first_new_key, self._has_new_partitions, self._upkeep_at = None, False, 0.0
            self._floors.start_reading(has_deletions=any(offsets.start for offsets in stored.values()))
            self._index_changed.notify_all()
        return True

    def _read_until_topics_change(self) -> None:
        self._is_rotated.clear()
        open_topics = partial(WholeTopics, self._kafka, self._next_offsets, self._backlog, self._errors)
        if (topics := self._retry_until_available(open_topics)) is None:
            return
        with closing(topics):
            while not (
                self.stopping.is_set()
                or self._follower.is_outdated
                or self._has_new_partitions
                or self._is_rotated.is_set()
            ):
                self._wake.clear()
                for batch in topics.poll(self._pauses):
                    with self._index_changed:
                        self._add(batch)
                        self._index_changed.notify_all()
                if time.monotonic() >= self._upkeep_at:
                    self._upkeep()
                    self._upkeep_at = time.monotonic() + UPKEEP_EVERY_S

    def _retry_until_available(self, request: Callable[[float], Answer]) -> Answer | None:
        """Retry `request` until Kafka answers, as a new topic may have no leader yet.

        Return None if the node stops or a topic is replaced.
        """
        while not (self.stopping.is_set() or self._follower.is_outdated):
            try:
                return request(START_TIMEOUT_S)
            except Unavailable as error:
                _log.info("results_not_read_yet why=%s", error)
                self.stopping.wait(POLL_S)
        return None

    def _add(self, batch: Rows) -> None:
        (topic, number), rows, stop, is_backlog = batch
        if topic == self._dead_topic:
            self._pauses.hurry()
            dead = [row for row in rows if self._settled.add(row[2], decode_dead(row[3]), f"{number}:{row[0]}")]
            self._dead_index.add(number, _entries(dead), wall_clock_ms(), is_backlog=is_backlog)
        else:
            if entries := _entries(rows):
                self._pauses.allow()
            self._index.add(number, entries, wall_clock_ms(), is_backlog=is_backlog)
            self._saved.indexed(number, entries)
            if len(entries) < len(rows):
                for _, at_ms, key, value in rows:
                    self._floors.add(at_ms, key, value)
        if not is_backlog:
            self._next_offsets[batch.partition] = stop
        elif stop < (end := self._backlog.pop(batch.partition).stop):
            self._backlog[batch.partition] = records.Span(stop, end)

    def _upkeep(self) -> None:
        """Expire results, adopt or publish a floor, and save the index."""
        for client in (self._topic_offsets, self._chunks, self._dead_chunks):
            client.close_if_idle()
        if self._first_new_key is None and (self._backlog or not self._floors.is_known):
            self._first_new_key = self._first_unissued_key(QUORUM_TIMEOUT_S)
        now_ms, is_whole = wall_clock_ms(), not self._has_backlog(self._results_topic)
        with self._index_changed:
            self._index.expire(now_ms)
            if is_whole and not self._floors.is_known:
                self._floors.adopt(self._first_new_key, now_ms)
            self._index_changed.notify_all()
        if is_whole and self._floors.is_known:
            self._saved.save_if_due()
            if (record := self._floors.due_record(now_ms)) is not None:
                self._producer.send(self._results_topic, [record], _log_floor_errors)
        if self._floors.is_published and (stamp := self._stamp()) not in ("", self._saved_stamp):
            with suppress(OSError):  # tried again in the next upkeep
                replace_file(self._stamp_path, stamp.encode())
                self._saved_stamp = stamp

    def _stamp(self) -> str:
        """Return what tells the results topic from earlier ones with its name, or "" if Kafka reports no topic IDs."""
        stamp = self._follower.stamp(self._results_topic)
        return "" if stamp is None else f"{self._results_topic} {stamp}"


def _entries(rows: Sequence[Row]) -> list[Entry]:
    """Return the rows that have a task's key, with that key decoded."""
    keys = keys_or_zeros([row[2] for row in rows]) if rows else ()
    return [(offset, at_ms, key, value) for key, (offset, at_ms, _, value) in zip(keys, rows, strict=True) if key]


def _is_dead_record(value: bytes) -> bool:
    return isinstance(decode_dead(value), DeadRecord)


def _log_floor_errors(answers: Sequence[tuple[int, str | None]]) -> None:
    for _, reason in answers:
        if reason is not None:
            _log.debug("floor_of_results_not_told why=%s", reason)
