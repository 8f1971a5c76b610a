"""Completes a rolling upgrade from version 0.1 or 0.2, by switching the cluster to the current Kafka topic layout.

*Old* nodes, which run version 0.1 or 0.2, keep tasks in one topic per class of tasks: the *legacy topics*. Upgraded
nodes read a single *task topic* instead. The switch from one layout to the other happens once. It is recorded in the
ledger.

Until the switch, an upgraded node accepts submits but runs nothing, and can still be rolled back. The Raft leader
switches as soon as every node is connected and upgraded. It waits for a disconnected node because that node might be
old, unless Kafka rules this out: there are no legacy topics, or the task topic is already in use.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.queries.span_reader import has_had_records
from quorate.cluster.node.limits.changes import ledger_errors
from quorate.cluster.node.members.cluster_version import LINK_PROTOCOL, VersionTable, switch_command
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.log.legacy_topics import legacy_topics
from quorate.cluster.values.log.topics import tasks_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import ConsensusError, KeyService

POLL_S = 0.05
SWITCH_TIMEOUT_S = 2.0
KAFKA_TIMEOUT_S = 15.0

_log = logging.getLogger(__name__)


def has_legacy_topics(settings: NodeSettings) -> bool:
    """Return whether Kafka has the topics of an older version. Raises `Unavailable`."""
    _, metadata = connect(settings.kafka_access, KAFKA_TIMEOUT_S)
    return any(topic in metadata.topics for topic in legacy_topics(settings.prefix))


def may_have_old_nodes(settings: NodeSettings) -> bool:
    """Return whether a cluster with legacy topics may still have old nodes. Raises `Unavailable`.

    It may, unless the task topic has ever had a record. A record there proves that the switch has happened, even if the
    ledger was lost or restored from an earlier backup.
    """
    return not has_had_records(settings.kafka_access, [tasks_topic(settings.prefix)], timeout_s=KAFKA_TIMEOUT_S)


class Upgrade:
    """Decides when the cluster switches. Its thread ends at the switch, and any thread may call its methods."""

    def __init__(
        self, ledger: KeyService, table: VersionTable, may_have_old_nodes: bool, failed: Callable[[BaseException], None]
    ) -> None:
        self._ledger, self._table, self._may_have_old_nodes = ledger, table, may_have_old_nodes
        self._thread = WatchedThread("upgrade", self._run, failed)
        self.start, self.stop = self._thread.start, self._thread.stop

    @property
    def is_switched(self) -> bool:
        return self._table.is_switched

    def writes_task_log(self) -> bool:
        """Return whether new tasks go to the task topic, rather than to the legacy topics that old nodes read."""
        return self.is_switched or not self._may_have_old_nodes

    def waits_for(self) -> tuple[str, ...]:
        """Return the addresses of the nodes that hold up the switch: they are old, or absent and possibly old."""
        if self.is_switched:
            return ()
        raft, protocols = self._ledger.statistics(), self._ledger.peer_protocols()
        nodes = set(protocols)  # the connected nodes
        if self._may_have_old_nodes:
            # Add the nodes that should be connected. A voter expects all nodes. A non-voting node expects only the
            # voters (`members`), because non-voting nodes do not connect to each other.
            is_voter = raft.node in raft.members
            nodes.update(self._ledger.nodes() if is_voter else raft.members)
        # Upgraded nodes speak `LINK_PROTOCOL`. A disconnected node's protocol is unknown, so it counts as old.
        return tuple(sorted(node for node in nodes - {raft.node} if protocols.get(node, 0) < LINK_PROTOCOL))

    def force(self, *, who: str, timeout_s: float) -> list[str]:
        """Switch now, and return the nodes that were holding up the switch.

        Raises:
            Refused: The cluster could not continue without its old nodes.
            Unavailable: No quorum responded in time.
        """
        with ledger_errors(check_command="quorate status"):
            self._ledger.barrier(timeout_s=timeout_s)  # catch up with the log, so that the leader and voters are known
        excluded, raft = self.waits_for(), self._ledger.statistics()
        upgraded_voters = set(raft.members) - set(excluded)
        if 2 * len(upgraded_voters) <= len(raft.members):
            raise Refused(
                f"the upgraded voters would have no quorum without {', '.join(excluded)}: upgrade more voters first"
            )
        if raft.leader in excluded:  # it would apply a command that it does not know, and its ledger would diverge
            raise Refused(f"the leader, {raft.leader}, has not been upgraded: stop or upgrade it first")
        with ledger_errors(check_command="quorate status"):
            self._ledger.command(switch_command(), timeout_s=timeout_s)
        if excluded:
            _log.warning("upgrade_forced who=%s without=%s", who or "unknown", ",".join(excluded))
        return list(excluded)

    def _run(self) -> None:
        """Poll until the cluster has switched. The leader proposes the switch once no node holds it up."""
        while not self.is_switched:
            raft = self._ledger.statistics()
            # A leader that is `ready` has applied the whole Raft log, so it knows every non-voting node.
            if raft.is_leader and raft.ready and not self.waits_for():
                try:
                    self._ledger.command(switch_command(), timeout_s=SWITCH_TIMEOUT_S)
                    _log.info("cluster_switched version=%d: older nodes are refused", self._table.cluster_version)
                except ConsensusError as error:
                    _log.info("cluster_not_switched why=%s", error)
            if self._thread.stopping.wait(POLL_S):
                return
