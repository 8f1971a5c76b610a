"""Periodic work that waits for Kafka, in its own thread so that an unreachable broker delays nothing else.

Every node applies the topics' settings when it starts, and again after a topic was replaced. It then keeps reviewing
them, looks for deleted tasks and lost dependencies, and keeps the owner record current. The leader also adds
partitions for new voters, counts the delayed tasks and deletes old dead-letter records.

The leader is the Raft leader, as `KeyService` reports it. The *owner record* says which cluster and nodes use the
topics.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress

from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.kafka.topics.topic_admin import add_partitions
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.node.dead_letters.settled_records import SettledRecords
from quorate.cluster.node.delays.delay_count import DelayCount
from quorate.cluster.node.delays.delayed_tasks import DelayedTasks
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.recovery.topics_owner import TopicOwnership
from quorate.cluster.node.topics.deletion_audit import DeletionAudit
from quorate.cluster.node.topics.lost_dependencies import LostDependencies
from quorate.cluster.node.topics.lost_orders import LostOrders
from quorate.cluster.node.topics.topic_review import TopicReview
from quorate.cluster.node.topics.topic_upkeep import adjust_topics
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.log.topics import PARTITIONS, delay_group, delay_topics, partitions_of, tasks_topic
from quorate.cluster.watched_thread import WatchedThread

POLL_S = 1.0
STOP_S = 5.0

_log = logging.getLogger(__name__)


class TopicChores(WatchedThread):
    """The `topic-chores` thread.

    `delayed` is the number of tasks in the delay tiers, or None unless this node leads and Kafka responds.
    """

    def __init__(
        self,
        context: NodeContext,
        settled: SettledRecords,
        ownership: TopicOwnership,
        watch: TopicWatch,
        audit: DeletionAudit,
        lost_dependencies: LostDependencies,
        delayed_tasks: DelayedTasks,
    ) -> None:
        self._settings = context.settings
        self._ledger = context.ledger
        self._settled = settled
        self._ownership = ownership
        self._follower = TopicFollower(watch, watch.topics)
        self._lost_orders = LostOrders(context.settings, context.ledger, context.orders, watch)
        self._lost_dependencies = lost_dependencies
        self._audit = audit
        self._delayed_tasks = delayed_tasks
        self._review = TopicReview(context.settings, watch.problems)
        self._requested_partitions = PARTITIONS  # the most that this node has requested for the task topic
        self.delayed: int | None = None
        super().__init__("topic-chores", self._run, context.failed, stop_s=STOP_S)

    def _run(self) -> None:
        self._adjust_topics()
        while not self.stopping.is_set():
            if self._follower.take_replaced():
                self._adjust_topics()
            self._check_topics()
            if self._is_leader():
                self._run_as_leader()
            self._ownership.update()
            self.stopping.wait(POLL_S)

    def _adjust_topics(self) -> None:
        adjust_topics(self._settings, lambda: len(self._ledger.members()), self.stopping)

    def _check_topics(self) -> None:
        self._review.review_if_due()
        self._audit.audit_if_due()
        self._check_orders()
        self._lost_dependencies.check()

    def _check_orders(self) -> None:
        """Unblock the order keys whose tasks were deleted. Every voter does this, as the leader may change."""
        if self._ownership.gate.is_confirmed.is_set() and self._settings.listen in self._ledger.members():
            self._lost_orders.check()

    def _add_partitions(self) -> None:
        """Add partitions to the task topic if there are more voters."""
        topic = tasks_topic(self._settings.prefix)
        # Subtract one: replacing a voter briefly adds an extra one, and partitions added for it could never be removed.
        lasting_voters = len(self._ledger.members()) - 1
        if (wanted := partitions_of(topic, lasting_voters)) > self._requested_partitions:
            with suppress(Unavailable):  # the next pass tries again
                with suppress(SettingsError):  # a refused login is logged by the producers
                    add_partitions(self._settings.kafka_access, [topic], nodes=lasting_voters)
                self._requested_partitions = wanted

    def _is_leader(self) -> bool:
        return self._ledger.leader() == self._settings.listen

    def _count_delayed(self, lag: LagReader, count: DelayCount) -> int:
        """Return the number of delayed tasks. Raises `Unavailable`."""
        if not any(lag.read().values()):
            return 0
        version = lag.ends, self._ledger.statistics().executed_count
        if count.needs_scan(version, time.monotonic()):
            cpu_before_s = time.thread_time()
            with suppress(Unavailable):  # the previous scan still gives an upper bound
                obsolete = self._delayed_tasks.obsolete_offsets()
                count.scanned(obsolete, version, time.monotonic(), time.thread_time() - cpu_before_s)
        return count.tasks(lag.open, lag.ends)

    def _run_as_leader(self) -> None:
        prefix = self._settings.prefix
        lag = LagReader(
            self._settings.kafka_access,
            delay_group(prefix),
            list(delay_topics(prefix)),
            self._ownership.heartbeat.client,
        )
        count = DelayCount()
        try:
            while self._is_leader() and not (self.stopping.is_set() or self._follower.is_outdated):
                self._ownership.update()
                self._add_partitions()
                self._check_topics()
                try:
                    self.delayed = self._count_delayed(lag, count)
                    self._settled.sweep()  # deletes the old dead-letter records that are no longer needed
                except Unavailable as error:
                    self.delayed = None
                    _log.debug("backlog_unknown why=%s", error)
                self.stopping.wait(POLL_S)
        finally:
            self.delayed = None
            lag.close()
