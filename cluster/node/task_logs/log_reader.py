"""Reads the logs topic into a `GroupIndex`, and looks up the groups of one task.

The thread follows the topic while clients are asking. On a voter, it also catches up once a minute, so that a query has
little to wait for. It then only compares offsets if no task has logged anything.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Collection, Generator, Sequence
from contextlib import closing, suppress
from functools import lru_cache, partial

from quorate.cluster.kafka.access.clients import next_messages, reading
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.consuming.whole_topics import POLL_S, whole_topics_consumer
from quorate.cluster.kafka.queries.group_offsets import offsets_client
from quorate.cluster.kafka.queries.lag import BoundsReader
from quorate.cluster.kafka.queries.search import KAFKA_TIMEOUT_S, Search, row_of, span_consumer
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.kafka.topics.topic_watch import TopicIdentity, TopicWatch
from quorate.cluster.node.task_logs.group_index import GroupIndex
from quorate.cluster.node.task_logs.log_pages import PageBuilder
from quorate.cluster.node.task_logs.saved_groups import load_state, save_state
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.task_log_group import NodePart, decode_group, group_keys
from quorate.cluster.values.log.records import Span
from quorate.cluster.values.log.topics import LOGS_PARTITION, logs_topic, reading_group
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.watched_thread import Failed, OnDemandThread

FOLLOW_S = 60.0  # how long the thread keeps following after a query
CATCH_UP_EVERY_S = 60.0
RETRY_S = 0.5
UNSAVED_BYTES_MAX = 8 << 20  # the index is saved when that saves this much reading

_log = logging.getLogger(__name__)


class LogReader:
    """Thread-safe. `monitor` is a consumer that the node keeps open anyway.

    Attributes:
        on_groups: Called on the reader's thread with the keys of the tasks that have new groups. It must not block.
    """

    def __init__(self, settings: NodeSettings, watch: TopicWatch, monitor: SharedConsumer, failed: Failed) -> None:
        self.on_groups: Callable[[Collection[int]], None] = lambda keys: None
        self.topic = topic = logs_topic(settings.prefix)
        self._kafka = kafka = settings.kafka_access
        self._partition = topic, LOGS_PARTITION
        self._data_dir = settings.data_dir
        self._watch = watch
        self._errors = ReaderErrors(topic, watch.problems)
        self._offsets = SharedConsumer(partial(offsets_client, kafka, reading_group(topic)))
        self._spans = SharedConsumer(partial(span_consumer, kafka, group=reading_group(topic)))
        self._query_bounds = BoundsReader(kafka, [topic], self._offsets)
        self._upkeep_bounds = BoundsReader(kafka, [topic], monitor)
        self._changed = threading.Condition()
        self._index = GroupIndex()
        self._identity: TopicIdentity | None = None  # of the topic that the index is for
        self._unsaved_bytes = 0
        self._follow_until_s = -math.inf
        self._catch_up_s = time.monotonic() + CATCH_UP_EVERY_S
        self._is_rotated = False
        self._thread = OnDemandThread("task-log-reader", self._run, failed)
        watch.on_rotated.append(self._rotated)
        watch.on_replaced.append(lambda topics: self._rotated() if topic in topics else None)

    @property
    def has_deletions(self) -> bool:
        return self._index.has_deletions

    def upkeep(self, *, is_voter: bool) -> None:
        """Close the idle clients, and catch up if that is due. Call this periodically."""
        self._offsets.close_if_idle()
        self._spans.close_if_idle()
        if is_voter and time.monotonic() >= self._catch_up_s:
            self._catch_up_s = time.monotonic() + CATCH_UP_EVERY_S
            self._thread.start()

    def stop(self) -> None:
        self._thread.stop()
        self._offsets.close()
        self._spans.close()

    def follow(self) -> None:
        """Index new groups as they arrive, for the next `FOLLOW_S`."""
        self._follow_until_s = time.monotonic() + FOLLOW_S
        self._thread.start()

    def may_have_groups(self, key: int, first: int) -> bool:
        """Return whether the index may have groups of this task from the offset `first` on."""
        with self._changed:
            return any(self._index.find(key, first))

    def catch_up(self, timeout_s: float) -> int | None:
        """Wait until all acknowledged groups are indexed. Return the topic's end offset, or None if it is missing.

        Raises `Unavailable`.
        """
        deadline = time.monotonic() + timeout_s
        self.follow()
        if (bounds := self._query_bounds.read(min(timeout_s, KAFKA_TIMEOUT_S)).get(self._partition)) is None:
            return None

        def is_indexed() -> bool:
            return self._is_index_valid and self._index.stop >= bounds.stop

        with self._changed:
            if not self._changed.wait_for(is_indexed, deadline - time.monotonic()):
                raise Unavailable(f"this node is still reading topic {self.topic}: try again")
        return bounds.stop

    def fill(self, page: PageBuilder, deadline: float) -> bool:
        """Add the task's indexed groups to a page, and return whether that were all. Raises `Unavailable`."""
        with self._changed:
            if not self._is_index_valid:
                return False
            (spans, recent), stop = self._index.find(page.key, page.offset), self._index.stop
        with closing(self._stored(spans, deadline)) as stored:
            for offset, record in stored:
                with suppress(RecordError):
                    if page.key in group_keys(record):
                        page.add(offset, _decoded(record))
                page.skip_to(offset + 1)
                if page.is_full or time.monotonic() >= deadline:
                    return False
        for offset, record in recent:
            page.add(offset, _decoded(record))
            if page.is_full:
                return False
        page.skip_to(stop)
        return True

    def _stored(self, spans: Sequence[Span], deadline: float) -> Generator[tuple[int, bytes]]:
        if spans:
            left_s = max(RETRY_S, deadline - time.monotonic())
            with reading(f"topic {self.topic}"), self._spans.use(left_s) as consumer:
                cursor = Cursor(*({self._partition: span} for span in spans))
                for record in Search(consumer, [self.topic], KAFKA_TIMEOUT_S).records(cursor):
                    yield record.offset, record.value

    @property
    def _is_index_valid(self) -> bool:
        return self._identity is not None and self._identity == self._watch.identities.get(self.topic)

    @property
    def _is_following(self) -> bool:
        return time.monotonic() < self._follow_until_s

    def _rotated(self) -> None:
        self._is_rotated = True
        self._offsets.renew()
        self._spans.renew()

    def _run(self) -> None:
        while not self._thread.stopping.is_set():
            try:
                with reading(f"topic {self.topic}"):
                    self._read()
            except Unavailable as error:
                _log.debug("task_logs_not_read why=%s", error)
            if not self._is_following:
                return
            self._thread.stopping.wait(RETRY_S)

    def _read(self) -> None:
        """Read to the end of the topic, and go on while clients are asking. Return if the consumer must be replaced."""
        self._is_rotated = False
        identity = self._watch.identities.get(self.topic)
        if identity is None or (bounds := self._upkeep_bounds.read(KAFKA_TIMEOUT_S).get(self._partition)) is None:
            return
        self._prepare_index(identity, bounds)
        if self._index.stop >= bounds.stop and not self._is_following:
            return
        starts, upkeep_s = {self._partition: self._index.stop}, time.monotonic() + CATCH_UP_EVERY_S
        with closing(
            whole_topics_consumer(self._kafka, [self.topic], timeout_s=KAFKA_TIMEOUT_S, starts=starts)
        ) as source:
            while self._is_index_valid and not (self._thread.stopping.is_set() or self._is_rotated):
                self._add([row_of(each) for each in self._errors.records(next_messages(source, POLL_S))])
                if self._index.stop >= bounds.stop and not self._is_following:
                    break
                if time.monotonic() >= upkeep_s:
                    upkeep_s = time.monotonic() + CATCH_UP_EVERY_S
                    bounds = self._upkeep_bounds.read(KAFKA_TIMEOUT_S).get(self._partition, bounds)
                    if bounds.stop < self._index.stop:
                        break
                    self._prepare_index(identity, bounds)
                    self._save_if_due(identity)
        self._save_if_due(identity)

    def _prepare_index(self, identity: TopicIdentity, bounds: Span) -> None:
        """Make the index one of this topic, and drop the groups that Kafka no longer has."""
        index = self._index
        if identity != self._identity:
            index = GroupIndex()
            if identity.stamp is not None and (state := load_state(self._data_dir, identity.stamp)):
                index.restore(state)
        if index.stop > bounds.stop:  # Kafka has lost the end of the partition
            index = GroupIndex()
        with self._changed:
            index.forget_below(bounds.first)
            self._index, self._identity = index, identity
            self._changed.notify_all()

    def _add(self, rows: Sequence[tuple[int, int, bytes, bytes]]) -> None:
        if rows:
            with self._changed:
                keys = {key for offset, _, _, record in rows for key in self._index.add(offset, record)}
                self._changed.notify_all()
            self._unsaved_bytes += sum(len(record) for _, _, _, record in rows)
            self.on_groups(keys)

    def _save_if_due(self, identity: TopicIdentity) -> None:
        if self._unsaved_bytes >= UNSAVED_BYTES_MAX and identity.stamp is not None and self._is_index_valid:
            self._unsaved_bytes = 0
            save_state(self._data_dir, identity.stamp, self._index.state())


@lru_cache(8)  # the followers of different tasks all need the newest groups
def _decoded(record: bytes) -> Sequence[NodePart]:
    try:
        return decode_group(record)
    except RecordError:
        return ()  # the next entry of each run then shows the gap
