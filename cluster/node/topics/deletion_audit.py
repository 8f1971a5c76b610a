"""Notices that Kafka has deleted unfinished tasks, and records that in the owner topic (`deletion_record.py`).

An *audit* compares the first offset of each task and delay partition with its committed offset (`deleted_offsets.py`).
A voter audits periodically, and once before it reads any task, because reading moves the committed offset past the
deleted records.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Sequence
from contextlib import suppress

from quorate.cluster.clocks import polling, wall_clock_ms
from quorate.cluster.kafka.access.problems import Action
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.queries.lag import BoundsReader, stamped_commits
from quorate.cluster.kafka.queries.search import open_search
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.kafka.topics.deleted_offsets import DeletedOffsets
from quorate.cluster.kafka.topics.heartbeat import PARTITION
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.deletion_record import (
    ERROR_MS,
    REPORTED_MS,
    Deletion,
    decode_deletions,
    encode_deletions,
    summary,
    unrecorded,
)
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import delay_group, delay_topics, owner_topic, tasks_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.views import ProblemView
from quorate.consensus import KeyService

AUDIT_EVERY_S = 30.0
REQUEST_TIMEOUT_S = 5.0
FIRST_TRIES = 2
IDENTITY_POLL_S = 0.05
DELETIONS_MAX = 10_000  # in memory; the oldest are dropped
ADVICE = "check the topics' retention with `quorate topics`, and submit the lost tasks again; see docs/operate/kafka.md"

_log = logging.getLogger(__name__)


class DeletionAudit:
    """Audits the topics, and knows the deletions that any node has recorded. Thread-safe.

    `producer` must use `acks=all`. `monitor` is a consumer that the node keeps open anyway.
    """

    def __init__(
        self,
        settings: NodeSettings,
        ledger: KeyService,
        producer: TaskProducer,
        monitor: SharedConsumer,
        watch: TopicWatch,
    ) -> None:
        self._ledger = ledger
        self._producer = producer
        self._watch = watch
        self._kafka, self._node, prefix = settings.kafka_access, settings.listen, settings.prefix
        self._tasks = tasks_topic(prefix)
        self._owner_topic = owner_topic(prefix)
        self._groups = {self._tasks: self._tasks} | dict.fromkeys(delay_topics(prefix), delay_group(prefix))
        self._bounds = BoundsReader(self._kafka, [*self._groups, self._owner_topic], monitor)
        self._deletions: Sequence[Deletion] = ()  # copied on write
        self._unwritten: list[Deletion] = []
        self._read_up_to = 0  # in the owner topic
        self._identities = watch.identities
        self._offsets = DeletedOffsets()
        self._due_at = math.inf
        self._lock = threading.Lock()

    def audit_before_reading(self) -> None:
        """Make the first audit. The node goes on if that fails, because running tasks matters more."""
        for _ in polling(REQUEST_TIMEOUT_S, IDENTITY_POLL_S):
            if self._tasks in self._watch.identities:
                break
        for _ in range(FIRST_TRIES):
            if self._try_audit():
                return

    def audit_if_due(self) -> None:
        if time.monotonic() >= self._due_at:
            self._try_audit()

    def problems(self) -> list[ProblemView]:
        """Return the recent deletions as one problem, if there are any."""
        now_ms = wall_clock_ms()
        if not (recent := [one for one in self._deletions if now_ms < one.at_ms + REPORTED_MS]):
            return []
        is_new, sentence = any(now_ms < one.at_ms + ERROR_MS for one in recent), f"{summary(recent)}: {ADVICE}"
        return [
            ProblemView(
                about="Kafka", action=Action.KEEP.value, reason="TASKS_DELETED", sentence=sentence, is_wrong=is_new
            )
        ]

    def since_key(self, key: int) -> list[Deletion]:
        """Return the deletions that were noticed after this task ID was issued."""
        return [one for one in self._deletions if key < one.keys_below]

    def _try_audit(self) -> bool:
        with self._lock:
            try:
                self._audit()
            except Unavailable as error:
                _log.info("topics_not_audited why=%s", error)
                return False
            finally:
                self._due_at = time.monotonic() + AUDIT_EVERY_S
            return True

    def _audit(self) -> None:
        started_at = time.monotonic()
        if (identities := self._watch.identities) != self._identities:  # a topic may have been replaced
            self._identities, self._read_up_to = identities, 0
        self._offsets.follow(identities)
        # The commits of a topic without a known identity may be those of an earlier topic.
        bounds = {one: span for one, span in self._bounds.read(REQUEST_TIMEOUT_S).items() if one[0] in identities}
        owner_records = bounds.pop((self._owner_topic, PARTITION), None)  # an ACL may hide the topic
        found = self._find(bounds, started_at) if self._node in self._ledger.members() else []
        if owner_records is not None and owner_records.stop != self._read_up_to:
            with suppress(Unavailable):
                self._read_records()
        if new := unrecorded(self._deletions, found):
            _log.error("tasks_deleted_by_kafka why=%s do=%s", summary(new), ADVICE)
            self._deletions = [*self._deletions, *new][-DELETIONS_MAX:]
            self._unwritten = [*self._unwritten, *new][-DELETIONS_MAX:]
        if self._unwritten and owner_records is not None:
            record = self._owner_topic, b"", encode_deletions(self._unwritten)
            if self._producer.produce_many([record], timeout_s=REQUEST_TIMEOUT_S, partition=PARTITION) == [None]:
                self._unwritten = []

    def _find(self, bounds: dict[PartitionId, Span], started_at: float) -> list[Deletion]:
        """Return the uncommitted offsets below `bounds`, which must have been read before the commits are."""
        active = self._offsets.needing_commits(bounds, started_at)
        stamps = {topic: identity.stamp for topic, identity in self._identities.items()}
        commits: dict[PartitionId, int] = {}
        for group in {self._groups[topic] for topic, _ in active}:
            partitions = [one for one in active if self._groups[one[0]] == group]
            commits |= stamped_commits(self._kafka, group, partitions, stamps, REQUEST_TIMEOUT_S)
        return [
            Deletion(topic, number, stamps.get(topic) or 0, *span, wall_clock_ms(), self._ledger.high_water())
            for (topic, number), span in self._offsets.find(bounds, commits, started_at).items()
        ]

    def _read_records(self) -> None:
        partition = self._owner_topic, PARTITION
        with open_search(self._kafka, [self._owner_topic], REQUEST_TIMEOUT_S) as search:
            first, end = search.bounds().get(partition, (0, 0))
            records = search.records(Cursor({partition: Span(max(first, self._read_up_to), end)}))
            recorded = [one for record in records for one in decode_deletions(record.value)]
            self._deletions = [*self._deletions, *unrecorded(self._deletions, recorded)][-DELETIONS_MAX:]
            self._read_up_to = end
