"""Decides when a starting cluster migrates the legacy topics of formats 1 and 2 (`kafka/topics/legacy_topics.py`)."""

from __future__ import annotations

import logging
import time

from quorate.cluster.kafka.topics.legacy_topics import has_legacy_records, migrate_legacy_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.members import features
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.watched_thread import WatchedThread
from quorate.log_throttle import LogThrottle

LOOK_EVERY_S = 30.0  # how often a waiting node looks whether another one has migrated
RETRY_S = 1.0

_log = logging.getLogger(__name__)


class LegacyMigration(WatchedThread):
    """Migrates once this node is the leader, unless the legacy topics are empty by then. `producer` must use `acks=all`."""

    def __init__(self, context: NodeContext, producer: TaskProducer) -> None:
        super().__init__("legacy-migration", self._migrate_when_possible, context.failed)
        self._context = context
        self._producer = producer

    def _migrate_when_possible(self) -> None:
        settings, ledger, log_throttle = self._context.settings, self._context.ledger, LogThrottle()
        kafka, prefix, look_at = settings.kafka_access, settings.prefix, 0.0
        while not self.stopping.is_set():
            try:
                if time.monotonic() >= look_at:
                    if not has_legacy_records(kafka, prefix):
                        return
                    look_at = time.monotonic() + LOOK_EVERY_S
                if older := self._context.others.older_than(features.LEGACY_MIGRATION):
                    raise Unavailable(f"waiting until these nodes run version 0.8: {', '.join(older)}")
                if ledger.leader() == settings.listen:
                    return migrate_legacy_topics(kafka, prefix, self._producer, self.stopping)
            except Unavailable as error:
                if log_throttle.should_log(time.monotonic()):
                    _log.warning("legacy_topics_not_migrated why=%s", error)
            self.stopping.wait(RETRY_S)
