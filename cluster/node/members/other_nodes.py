"""Provides the latest status of the other nodes, and the handlers that they have.

Every node broadcasts its status (`NodeNews`) about once a second. `KeyService`, this node's member of the Raft group,
receives them.
"""

from __future__ import annotations

from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY, HandlerDirectory
from quorate.cluster.node.members.node_news import NodeNews, decode_news
from quorate.consensus import KeyService

STATUS_EXPIRES_S = 10.0  # a node that is silent for longer is ignored
STATUS_CURRENT_S = 4.0  # after a longer silence, its partitions may have a new owner


class OtherNodes:
    """One thread calls `refresh` about once a second. Any thread may call the other methods."""

    def __init__(self, ledger: KeyService) -> None:
        self._ledger = ledger
        self._directory = EMPTY_DIRECTORY  # replaced as a whole

    def news(self) -> list[NodeNews]:
        """Return the status that each node has recently broadcast."""
        statuses = self._ledger.peer_status().values()
        return [decode_news(status) for age_s, status in statuses if age_s < STATUS_EXPIRES_S]

    def directory(self) -> HandlerDirectory:
        """Return the other nodes' handlers, as of the last `refresh`."""
        return self._directory

    def refresh(self) -> list[NodeNews]:
        """Update the directory, and return the current statuses of connected nodes, newest first.

        A disconnected node may be back soon, so its handlers stay in the directory for a while.
        """
        away = set(self._ledger.away())
        statuses = sorted((age_s, peer, status) for peer, (age_s, status) in self._ledger.peer_status().items())
        recent = [(age_s, peer, decode_news(status)) for age_s, peer, status in statuses if age_s < STATUS_EXPIRES_S]
        self._directory = HandlerDirectory.of([news for _, _, news in recent])
        return [news for age_s, peer, news in recent if age_s < STATUS_CURRENT_S and peer not in away]
