"""Finds the due time of a delayed task by its key, for status queries.

Kafka cannot look a record up by key, so a lookup scans the delay tiers. If there are too many records to read in time,
the answer is marked as incomplete, and the next lookup continues.

Two things make later lookups cheaper. A cache has the due times that were found. An index remembers which offset ranges
(*spans*) contain which keys, so a scan reads only the spans with its keys and the records that are new. Both are
dropped a minute after the last lookup. While many tasks are delayed, `DelayIndexer` keeps the index current.

A scan skips records that have been *replaced*. When an operator runs a delayed task early, a copy that is due now is
stored, but Kafka cannot delete the old record. Instead, the old record's *replacement ID*, a string derived from its
content, is confirmed in the ledger, where every node can see it. A record of a debounced task is also replaced by that
of a later submit.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Collection
from typing import NamedTuple

from confluent_kafka import KafkaException, TopicPartition

from quorate.cluster.clocks import seconds_left
from quorate.cluster.kafka.queries.group_offsets import committed_offsets
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.queries.search import SEARCH_MAX_S, Search, search_deadline, span_consumer
from quorate.cluster.kafka.queries.search_cursor import Cursor, side_by_side
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.node.delays.key_index import KeyIndex
from quorate.cluster.node.ordering.bursts import BurstTable
from quorate.cluster.node.retries.retry_record import last_error, last_traceback
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.delayed_record import Delayed, RecordId, decode_delayed, record_id
from quorate.cluster.values.formats.envelope import DEPENDENCIES, KEY_MAX, decode_envelope
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import DUE, delay_group, delay_topics
from quorate.cluster.values.timing import WhenDue
from quorate.cluster.watched_thread import Failed, OnDemandThread
from quorate.consensus import KeyService

IDLE_TIMEOUT_S = 60.0
INDEX_S = 1.0
CACHE_KEYS_MAX = 50_000  # large enough that concurrent lookups do not evict one another's results
TRACEBACKS_CHARACTERS_MAX = 32 << 20  # the total length of the cached tracebacks
DELAYED_MIN = 150_000
PAUSE_S = 0.05  # lets waiting lookups run
ANY_DEPENDENT = KEY_MAX + 1  # stands for the key of every record that may have dependencies
_DEPENDENCIES = DEPENDENCIES.encode()

_log = logging.getLogger(__name__)


class Due(NamedTuple):
    """When a delayed record is due, in Unix milliseconds, and what happens then.

    `error` and `traceback` are those of the previous attempt, if any.
    """

    at_ms: int
    when_due: WhenDue
    record: RecordId
    error: str = ""
    traceback: str = ""


def is_record_replaced(ledger: KeyService, bursts: BurstTable, record: RecordId) -> bool:
    """Return whether a record is replaced, according to this node's replica."""
    binding = ledger.binding(record.replacement)
    return (binding is not None and binding.confirmed) or bursts.is_superseded(record.key, record.revision)


class DelayLookup:
    """Looks up delayed tasks by key. Thread-safe. Only one lookup reads at a time, which bounds the cost.

    `find` returns due times, and uses the cache. `records` returns whole records, and always scans.

    `is_replaced` returns whether a record is replaced. `watch` reports when a tier was deleted and created again.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        prefix: str,
        is_replaced: Callable[[RecordId], bool] = lambda _record: False,
        watch: TopicWatch | None = None,
    ) -> None:
        self._kafka = kafka
        self._topics = list(delay_topics(prefix))
        self._group = delay_group(prefix)
        watch = watch or TopicWatch(kafka)
        self._is_replaced = is_replaced
        self._follower = TopicFollower(watch, self._topics)
        self._is_rotated = threading.Event()  # the clients must be replaced, to use new credentials
        watch.on_rotated.append(self._is_rotated.set)
        self._read_lock = threading.Lock()
        self._ends: TopicEnds | None = None  # a client that reads the end offsets of the tiers
        self._search: Search | None = None  # open only while lookups arrive
        self._index = KeyIndex()  # which offset ranges (spans) contain which keys
        self._cache: OrderedDict[int, Due] = OrderedDict()  # the newest last
        # For each key that a recent scan did not find, when that scan started.
        self._not_found_at: dict[int, float] = {}
        self._waiting_keys: set[int] = set()  # keys of callers that are waiting for the lock
        self._last_lookup_at = math.inf  # infinite while there is nothing for `close_if_idle` to close

    def find(self, keys: Collection[int], timeout_s: float) -> tuple[dict[int, Due], bool]:
        """Return the due times of those `keys` that are delayed, and whether the search was complete."""
        called_at = time.monotonic()
        deadline = search_deadline(timeout_s)
        self._waiting_keys.update(keys)  # the next scan also looks for these
        if not self._read_lock.acquire(timeout=max(0.0, deadline - called_at)):
            return {}, False
        try:
            self._follow_topics()
            is_complete = True
            # While this call waited for the lock, another caller's scan may have searched for its keys too. Each key
            # is then either cached or known to be absent, and no further scan is needed.
            is_answered = all(self._has_due_time(key) or self._not_found_at.get(key, 0.0) >= called_at for key in keys)
            if not is_answered:
                wanted, self._waiting_keys = {*keys, *self._waiting_keys}, set()
                is_complete = self._fill_cache(wanted, deadline)
            self._waiting_keys.difference_update(keys)
            return {key: self._cache[key] for key in keys if self._has_due_time(key)}, is_complete
        finally:
            self._read_lock.release()

    def records(self, keys: Collection[int], timeout_s: float) -> tuple[dict[int, Delayed], bool]:
        """Return the record of each key's latest attempt, even an overdue one, and whether the search was complete."""
        deadline = search_deadline(timeout_s)
        found: dict[int, Delayed] = {}

        def keep_latest(key: int, delayed: Delayed) -> bool:
            found[key] = max(found.get(key, delayed), delayed, key=_recency)
            return False  # keep searching, because a key can have several valid records

        if not keys or not self._read_lock.acquire(timeout=max(0.0, deadline - time.monotonic())):
            return found, not keys
        try:
            self._follow_topics()
            return found, self._scan(set(keys), keep_latest, deadline)
        finally:
            self._read_lock.release()

    def dependents(self, on_record: Callable[[int, Delayed], bool], timeout_s: float) -> bool:
        """Pass each record that may have dependencies to `on_record`, which returns false. Return whether that was all."""
        deadline = search_deadline(timeout_s)
        if not self._read_lock.acquire(timeout=seconds_left(deadline)):
            return False
        try:
            self._follow_topics()
            return self._scan({ANY_DEPENDENT}, on_record, deadline)
        finally:
            self._read_lock.release()

    def index_new_records(self) -> bool:
        """Extend the index for up to `INDEX_S`, and return whether it is complete."""
        with self._read_lock:
            self._follow_topics()
            return self._scan({0}, lambda _key, _record: False, time.monotonic() + INDEX_S)  # no task has the key 0

    def close_if_idle(self) -> None:
        """Drop the cache and close the Kafka clients if there was no recent lookup. Call this periodically."""
        if time.monotonic() - self._last_lookup_at > IDLE_TIMEOUT_S and self._read_lock.acquire(blocking=False):
            self._forget()
            self._read_lock.release()

    def _follow_topics(self) -> None:
        if self._follower.take_replaced() or self._is_rotated.is_set():
            self._is_rotated.clear()
            self._forget()

    def _forget(self) -> None:
        """Drop the index, the cache and the Kafka clients."""
        self._index, self._cache, self._last_lookup_at = KeyIndex(), OrderedDict(), math.inf
        if self._search is not None:
            self._search.consumer.close()
        if self._ends is not None:
            self._ends.close()
        self._search = self._ends = None

    def _fill_cache(self, keys: set[int], deadline: float) -> bool:
        """Scan for the keys that are not cached, trim the cache, and return whether the search was complete."""
        now = time.monotonic()
        uncached = {key for key in keys if not self._has_due_time(key)}
        for key in uncached:
            self._cache.pop(key, None)  # discard a stale entry
        is_complete = self._scan(set(uncached), self._cache_due_time, deadline)
        self._not_found_at = {key: at for key, at in self._not_found_at.items() if at > now - SEARCH_MAX_S}
        if is_complete:
            self._not_found_at |= dict.fromkeys(uncached - self._cache.keys(), now)
        characters = sum(len(due.traceback) for due in self._cache.values())
        while len(self._cache) > CACHE_KEYS_MAX or characters > TRACEBACKS_CHARACTERS_MAX:
            _, oldest = self._cache.popitem(last=False)
            characters -= len(oldest.traceback)
        return is_complete

    def _has_due_time(self, key: int) -> bool:
        """Return whether the cache has a due time for the key that is still valid.

        A time in the past is stale, because the task may have run and be waiting for a retry.
        """
        due = self._cache.get(key)
        return due is not None and due.at_ms > time.time() * 1000 and not self._is_replaced(due.record)

    def _scan(self, missing: set[int], on_record: Callable[[int, Delayed], bool], deadline: float) -> bool:
        """Pass the records of `missing` keys to `on_record`, which returns whether that key needs no further search.

        Such keys are removed from `missing`. Returns whether the search was complete.
        """
        self._last_lookup_at = time.monotonic()
        try:
            if self._search is None:
                consumer = span_consumer(self._kafka, group=self._group, saves_memory=True)
                self._search = Search(consumer, self._topics, seconds_left(deadline), self._kafka)
            unindexed = self._unindexed_spans(self._search, deadline)
            # First read the indexed spans that contain the keys, and then the new records.
            cursor = Cursor(*side_by_side(self._index.spans(missing)), unindexed)
            for partition, messages, span in self._search.batches(cursor, deadline, is_strict=True):
                keys = [int.from_bytes(message.key() or b"", "big") for message in messages]
                dependents = {
                    key for key, one in zip(keys, messages, strict=True) if _DEPENDENCIES in (one.value() or b"")
                }
                if keys and partition in unindexed and span.first >= unindexed[partition].first:
                    self._index.add(partition, [*keys, ANY_DEPENDENT] if dependents else keys, span)
                wanted = dependents if ANY_DEPENDENT in missing else missing
                for key, message in zip(keys, messages, strict=True):
                    if key in wanted:
                        with contextlib.suppress(RecordError):
                            delayed = decode_delayed(message.value())
                            if not self._is_replaced(record_id(key, delayed)) and on_record(key, delayed):
                                missing.remove(key)
                if not missing:
                    return True
            return cursor.is_finished
        except (KafkaException, Unavailable) as error:
            _log.debug("delays_not_looked_up why=%s", error)
            return False

    def _unindexed_spans(self, search: Search, deadline: float) -> dict[PartitionId, Span]:
        """Return each partition's span from its committed offset to its end, without the part that is indexed.

        A task can move to another tier during this call. Its new record is written before its old offset is committed.
        Reading the end offsets after the committed offsets therefore puts at least one of its records in a span.
        """
        if self._ends is None:
            self._ends = TopicEnds(self._kafka, self._topics)
        initial_ends = self._ends.read(seconds_left(deadline))
        nonempty = [TopicPartition(*partition) for partition, end in initial_ends.items() if end > 0]
        committed = committed_offsets(search.consumer, nonempty, seconds_left(deadline))
        ends = self._ends.read(seconds_left(deadline))
        # A partition that was empty at first has no commit here, but a task may have moved into it since.
        starts = {(commit.topic, commit.partition): max(0, commit.offset) for commit in committed}
        return {
            partition: self._index.unread(partition, starts.get(partition, 0), end) for partition, end in ends.items()
        }

    def _cache_due_time(self, key: int, delayed: Delayed) -> bool:
        """Cache the record's due time if it is in the future, and return whether the search for this key is over.

        The search continues after an overdue record, because the task may have a later record for its next retry.
        """
        if delayed.due_ms <= time.time() * 1000:
            return False
        runs_when_due = delayed.queue == DUE  # otherwise it joins a queue at that time
        due = Due(delayed.due_ms, WhenDue.RUN if runs_when_due else WhenDue.REQUEUE, record_id(key, delayed))
        with contextlib.suppress(RecordError):  # an invalid task still has a due time
            envelope = decode_envelope(delayed.value)
            due = due._replace(error=last_error(envelope), traceback=last_traceback(envelope))
        self._cache[key] = due
        return True


def _recency(delayed: Delayed) -> tuple[int, int]:
    """Return a sort key for the records of one task: the number of earlier attempts (`after`), then the due time."""
    try:
        return decode_envelope(delayed.value).after, delayed.due_ms
    except RecordError:
        return 0, delayed.due_ms


class DelayIndexer(OnDemandThread):
    """Indexes the delay tiers in the background when they hold too many tasks to scan during a status query."""

    def __init__(self, lookup: DelayLookup, failed: Failed) -> None:
        self._lookup = lookup
        super().__init__("delay-index", self._run, failed)

    def start_if_needed(self, delayed: int) -> None:
        """Call this about once a second, with the number of delayed tasks."""
        if delayed >= DELAYED_MIN:
            self.start()

    def _run(self) -> None:
        while not self.stopping.wait(PAUSE_S) and not self._lookup.index_new_records():
            pass
