"""Switches the cluster to the task topic, once, when no node of version 0.1 or 0.2 needs the old topics.

Until the switch, an upgraded node accepts submits but runs nothing, and can still be rolled back. The leader switches
as soon as every node is connected and upgraded. A cluster that cannot have old nodes does not wait for absent ones.

Those versions have a topic per class of tasks, called the lane topics or legacy topics. The switch is recorded in the
ledger. `KeyService` is this node's access to the ledger, the state that Raft replicates. Its *members* are the voters,
the nodes that vote in Raft.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from quorate.cluster.engine.tables.cluster_version import LINK_PROTOCOL, VersionTable, switch_command
from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.queries.span_reader import has_had_records
from quorate.cluster.node.limits.changes import ledger_errors
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.log.legacy_topics import legacy_topics
from quorate.cluster.values.log.topics import tasks_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import ConsensusError, KeyService

POLL_S = 0.05
SWITCH_S = 2.0
KAFKA_S = 15.0

_log = logging.getLogger(__name__)


def has_legacy_topics(settings: NodeSettings) -> bool:
    """Return whether Kafka has the topics of an older version. Raises `Unavailable`."""
    _, metadata = connect(settings.kafka_access, KAFKA_S)
    return any(topic in metadata.topics for topic in legacy_topics(settings.prefix))


def may_have_old_nodes(settings: NodeSettings) -> bool:
    """Return whether Kafka shows no sign of the switch, in a cluster that has legacy topics. Raises `Unavailable`.

    A record in the task topic proves the switch even if the ledger was lost, or restored from an earlier backup.
    """
    return not has_had_records(settings.kafka_access, [tasks_topic(settings.prefix)], timeout_s=KAFKA_S)


class Upgrade:
    """Decides when the cluster switches. Its thread ends at the switch, and any thread may call its methods."""

    def __init__(
        self, keys: KeyService, table: VersionTable, may_have_old_nodes: bool, failed: Callable[[BaseException], None]
    ) -> None:
        self._keys, self._table, self._may_have_old_nodes = keys, table, may_have_old_nodes
        self._thread = WatchedThread("upgrade", self._run, failed)
        self.start, self.stop = self._thread.start, self._thread.stop

    @property
    def is_switched(self) -> bool:
        return self._table.is_switched

    def writes_task_log(self) -> bool:
        """Return whether new tasks go to the task topic, rather than to the lane topics that old nodes read."""
        return self.is_switched or not self._may_have_old_nodes

    def waits_for(self) -> tuple[str, ...]:
        """Return the addresses of the nodes that hold up the switch: they are old, or absent and possibly old."""
        if self.is_switched:
            return ()
        ledger, protocols = self._keys.statistics(), self._keys.peer_protocols()
        nodes = set(protocols)
        if self._may_have_old_nodes:  # non-voting nodes are not connected to each other
            nodes.update(self._keys.nodes() if ledger.node in ledger.members else ledger.members)
        return tuple(sorted(node for node in nodes - {ledger.node} if protocols.get(node, 0) < LINK_PROTOCOL))

    def force(self, *, who: str, timeout_s: float) -> list[str]:
        """Switch now, and return the nodes that were holding up the switch.

        Raises:
            Refused: The cluster could not continue without its old nodes.
            Unavailable: No quorum responded in time.
        """
        with ledger_errors("quorate status"):
            self._keys.barrier(timeout_s=timeout_s)  # so that the leader and the members are known
        excluded, ledger = self.waits_for(), self._keys.statistics()
        if 2 * len(set(ledger.members) - set(excluded)) <= len(ledger.members):
            raise Refused(
                f"the upgraded voters would have no quorum without {', '.join(excluded)}: upgrade more voters first"
            )
        if ledger.leader in excluded:  # it would apply a command that it does not know, and its ledger would diverge
            raise Refused(f"the leader, {ledger.leader}, has not been upgraded: stop or upgrade it first")
        with ledger_errors("quorate status"):
            self._keys.command(switch_command(), timeout_s=timeout_s)
        if excluded:
            _log.warning("upgrade_forced who=%s without=%s", who or "unknown", ",".join(excluded))
        return list(excluded)

    def _run(self) -> None:
        """Poll until the cluster has switched. The leader proposes the switch once no node holds it up."""
        while not self.is_switched:
            ledger = self._keys.statistics()
            # A leader with a session has applied the whole log, so it knows every non-voting node.
            if ledger.is_leader and ledger.ready and not self.waits_for():
                try:
                    self._keys.command(switch_command(), timeout_s=SWITCH_S)
                    _log.info("cluster_switched version=%d: older nodes are refused", self._table.cluster_version)
                except ConsensusError as error:
                    _log.info("cluster_not_switched why=%s", error)
            if self._thread.stopping.wait(POLL_S):
                return
