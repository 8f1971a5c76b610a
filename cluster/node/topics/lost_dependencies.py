"""Gives the search for lost dependencies (`dependencies/losses.py`) its evidence from Kafka and the ledger."""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Sequence

from pyroaring import BitMap64

from quorate.cluster.kafka.queries.open_records import uncommitted_keys
from quorate.cluster.node.dead_letters.dead import CATCH_UP_S, NOT_READ
from quorate.cluster.node.dependencies.links import Keys
from quorate.cluster.node.dependencies.losses import Loss, LossSearch
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.results.result_reader import ResultReader
from quorate.cluster.node.topics.deletion_audit import DeletionAudit
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.deletion_record import summary
from quorate.cluster.values.log.topics import delay_topics, tasks_topic
from quorate.consensus import ConsensusError

KAFKA_TIMEOUT_S = 8.0
IN_FLIGHT_MAX = 100_000
LEDGER_LOST = "if it ran, its outcome was lost with the ledger"

_log = logging.getLogger(__name__)


class LostDependencies:
    """Implements `Evidence`, and runs the search whenever `check` is called."""

    def __init__(self, context: NodeContext, flow: FlowThread, results: ResultReader, audit: DeletionAudit) -> None:
        self._context = context
        self._flow = flow
        self._results = results
        self._audit = audit
        self.now = time.monotonic
        self.watched = flow.watched
        self._ledger_loss = self._topic_loss = Loss(0, "")
        self._search = LossSearch(context.ledger, self)
        flow.follow_losses(self._search)

    def lose_ledger(self, below: int) -> None:
        """Note that the keys under `below` came from a ledger that was lost."""
        self._ledger_loss = Loss(below, LEDGER_LOST)

    def topics_replaced(self, topics: Collection[str]) -> None:
        prefix = self._context.settings.prefix
        if lost := sorted({tasks_topic(prefix), *delay_topics(prefix)}.intersection(topics)):
            self._topic_loss = Loss(self._context.ledger.high_water(), f"the topic {lost[0]} was deleted")

    def check(self) -> None:
        """Call this about once a second. It waits for Kafka and the ledger only if a dependency may be lost."""
        try:
            self._search.search()
        except (Unavailable, ConsensusError, TimeoutError) as error:
            _log.debug("dependencies_not_checked why=%s", error)

    def losses(self) -> Sequence[Loss]:
        found = [self._ledger_loss, self._topic_loss]
        if deletions := self._audit.since_key(0):
            found.append(Loss(max(one.keys_below for one in deletions), summary(deletions)))
        return found

    def live_keys(self) -> BitMap64:
        """A running task may have lost its record, and may get a new one for its retry while Kafka is being read."""
        settings, running = self._context.settings, self._running()
        return running | uncommitted_keys(settings.kafka_access, settings.prefix, KAFKA_TIMEOUT_S) | self._running()

    def dead_letters(self, *, is_current: bool) -> Keys:
        is_read = not is_current or self._results.has_read_all_dead(CATCH_UP_S)
        if not is_read or (unsettled := self._results.unsettled_dead()) is None:
            raise Unavailable(NOT_READ)
        return unsettled.keys

    def barrier(self) -> None:
        self._context.ledger.barrier(timeout_s=CATCH_UP_S)

    def _running(self) -> BitMap64:
        keys = BitMap64(self._flow.own.tasks.keys(IN_FLIGHT_MAX))
        for news in self._context.others.news():
            keys.update(news.in_flight)
        return keys
