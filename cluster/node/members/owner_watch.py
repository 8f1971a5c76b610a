"""The thread with which the leader takes partitions away from dead and unreachable nodes.

It is separate from the thread of `partition_keeper.py` because probing a port can block.

`KeyService` is this node's access to the ledger, the state that Raft replicates. Its partitions table assigns Kafka
partitions to *sessions*: a node opens a numbered session when it starts or has lost its previous one. To *evict* a
session is to take its partitions away. `Absences` decides when a node has been absent for long enough.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

from quorate.cluster.engine.members.absences import Absences
from quorate.cluster.engine.tables.partitions import PartitionsTable, evict_command
from quorate.cluster.node.members.reachability import is_refused, responsive_peers
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import ConsensusError, KeyService

POLL_S = 0.1
EVICT_S = 1.0

_log = logging.getLogger(__name__)


class OwnerWatch(WatchedThread):
    """Evicts sessions that are closed, whose node is absent, or whose node no longer votes. `node` is this node."""

    def __init__(
        self, node: str, ledger: KeyService, table: PartitionsTable, failed: Callable[[BaseException], None]
    ) -> None:
        super().__init__("owner-watch", self._watch, failed)
        self._node, self._ledger, self._table, self._absences = node, ledger, table, Absences()

    def _watch(self) -> None:
        while not self.stopping.wait(POLL_S):
            if sessions := self._table.state.sessions:
                self._evict_absent(sessions)

    def _evict_absent(self, sessions: set[int]) -> None:
        """Note which of these sessions are absent, and on the leader evict those that are overdue or closed."""
        ledger = self._ledger
        nodes = {each.number: each.node for each in ledger.sessions() if each.open and each.number in sessions}
        members, linked = set(ledger.members()), ledger.linked() | {self._node}
        present = members & (responsive_peers(ledger) | {self._node})
        # A leader without a quorum cannot evict, and its proposal must not take effect after the others return.
        is_leader = ledger.leader() == self._node and 2 * len(present) > len(members)
        absent = [session for session, node in nodes.items() if node not in present]
        # A refused connection shows that the process is gone, which allows an earlier eviction.
        refusing = [each for each in absent if is_leader and nodes[each] not in linked and is_refused(nodes[each])]
        evicted = self._absences.overdue(absent, refusing, time.monotonic()) | (sessions - nodes.keys())
        if not (is_leader and evicted):
            return
        try:
            ledger.command(evict_command(evicted), timeout_s=EVICT_S)
        except (ConsensusError, TimeoutError):
            return  # the next poll tries again
        for session in sorted(evicted):
            _log.info("partition_owner_evicted session=%d node=%s", session, nodes.get(session, "(session closed)"))
