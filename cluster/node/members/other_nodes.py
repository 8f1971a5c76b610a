"""Provides the latest status of the other nodes, and the handlers that they have.

Every node broadcasts its status (`NodeNews`) about once a second. `KeyService`, this node's member of the Raft group,
receives them.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence

from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY, HandlerDirectory
from quorate.cluster.node.members.node_news import NodeNews, decode_news
from quorate.cluster.node.members.node_versions import NodeVersions
from quorate.cluster.node.members.worker_catalog import WorkerCatalog
from quorate.cluster.node.members.workers_table import WorkersTable
from quorate.consensus import KeyService

STATUS_EXPIRES_S = 10.0  # a node that is silent for longer is ignored
STATUS_CURRENT_S = 4.0  # after a longer silence, its partitions may have a new owner


class OtherNodes:
    """One thread calls `refresh` about once a second. Any thread may call the other methods.

    Attributes:
        protocols: The link protocols that were known at the last `refresh`, by session; see `node_versions.py`.
        connected: What the last `refresh` returned.
    """

    def __init__(self, ledger: KeyService, catalog: WorkerCatalog | None = None) -> None:
        self._ledger = ledger
        self._catalog = catalog or WorkerCatalog(WorkersTable())
        self._lock = threading.Lock()
        self._recent: Sequence[NodeNews] = ()
        self._own = NodeNews()
        self._directory = self._directory_with_own = EMPTY_DIRECTORY  # replaced as a whole
        self.connected: Sequence[NodeNews] = ()
        self.protocols: Mapping[int, int] = {}  # replaced as a whole

    def news(self) -> list[NodeNews]:
        """Return the status that each node has recently broadcast."""
        statuses = self._ledger.peer_status().values()
        return [decode_news(status) for age_s, status in statuses if age_s < STATUS_EXPIRES_S]

    def has_resumed_voter(self) -> bool:
        """Return whether the last status of any other voter says `has_resumed`."""
        statuses, voters = self._ledger.peer_status(), self._ledger.members()
        return any(decode_news(status).has_resumed for peer, (_, status) in statuses.items() if peer in voters)

    def directory(self) -> HandlerDirectory:
        """Return the handlers of the other nodes and of all workers, as of the last `refresh`."""
        return self._directory

    def directory_with_own(self) -> HandlerDirectory:
        """Like `directory`, but as this node's workers see it: with the node's own handlers."""
        return self._directory_with_own

    def refresh_workers(self) -> None:
        """Update the directories with the workers' current manifests."""
        with self._lock:
            if not self._catalog.table.is_unused:
                self._catalog.refresh({each.number for each in self._ledger.sessions() if each.open})
            workers = self._catalog.directory
            self._directory = HandlerDirectory.of(self._recent).with_workers(workers)
            if self._catalog.live:
                self._directory_with_own = HandlerDirectory.of([*self._recent, self._own]).with_workers(workers)

    def older_than(self, protocol: int) -> list[str]:
        """Return the nodes that speak, or may speak, an older link protocol. `features.py` names the protocols.

        A silent node counts if it was old when last seen, or if no node has seen it, but only until its session closes.
        """
        versions = self._versions()
        if not versions.older_than(protocol, [self.protocols]):
            return []  # the usual case, in which no status has to be decoded
        return sorted(versions.older_than(protocol, [self.protocols, *(news.protocols for news in self.news())]))

    def _versions(self) -> NodeVersions:
        ledger, own = self._ledger, self._ledger.statistics().node
        of_nodes = (each for each in ledger.sessions() if each.open and not each.is_guest)
        sessions = {each.number: each.node for each in of_nodes if each.node != own}
        return NodeVersions(sessions, ledger.peer_protocols())

    def refresh(self, own: NodeNews | None = None) -> list[NodeNews]:
        """Update the directory and the versions, and return the current statuses of connected nodes, newest first.

        A disconnected node may be back soon, so its handlers stay in the directory for a while.
        """
        away = set(self._ledger.away())
        statuses = sorted((age_s, peer, status) for peer, (age_s, status) in self._ledger.peer_status().items())
        recent = [(age_s, peer, decode_news(status)) for age_s, peer, status in statuses if age_s < STATUS_EXPIRES_S]
        self._recent, self._own = [news for _, _, news in recent], own or self._own
        self.refresh_workers()
        self.protocols = self._versions().protocols([self.protocols, *(news.protocols for _, _, news in recent)])
        self.connected = [news for age_s, peer, news in recent if age_s < STATUS_CURRENT_S and peer not in away]
        return list(self.connected)
