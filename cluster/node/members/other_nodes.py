"""Provides the latest status of the other nodes, and the handlers that they have.

Every node broadcasts its status (`NodeNews`) about once a second. `KeyService`, this node's member of the Raft group,
receives them.
"""

from __future__ import annotations

from quorate.cluster.node.members.cluster_version import RELEASES
from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY, HandlerDirectory
from quorate.cluster.node.members.node_news import NodeNews, decode_news
from quorate.consensus import KeyService

STATUS_EXPIRES_S = 10.0  # a node that is silent for longer is ignored
STATUS_CURRENT_S = 4.0  # after a longer silence, its partitions may have a new owner


class OtherNodes:
    """One thread calls `refresh` about once a second. Any thread may call the other methods.

    Attributes:
        are_upgraded: Whether no node was older than 0.4 at the last `refresh`.
    """

    def __init__(self, ledger: KeyService) -> None:
        self._ledger = ledger
        self._directory = EMPTY_DIRECTORY  # replaced as a whole
        self.are_upgraded = False

    def news(self) -> list[NodeNews]:
        """Return the status that each node has recently broadcast."""
        statuses = self._ledger.peer_status().values()
        return [decode_news(status) for age_s, status in statuses if age_s < STATUS_EXPIRES_S]

    def directory(self) -> HandlerDirectory:
        """Return the other nodes' handlers, as of the last `refresh`."""
        return self._directory

    def older_than(self, release: str) -> list[str]:
        """Return the nodes that run, or may run, a version before this one of the `RELEASES`.

        The first use of a feature that the release added must wait until there are none, because it shuts them out. A
        node that is down does not count once its session has closed.
        """
        protocol_min, _ = RELEASES[release]
        ledger, own = self._ledger, self._ledger.statistics().node
        protocols = ledger.peer_protocols()
        found = {peer for peer, protocol in protocols.items() if protocol < protocol_min}
        if own in ledger.members():
            return sorted(found | {each.node for each in ledger.sessions() if each.open} - {own, *protocols})
        # A non-voting node is connected only to the voters, so it relies on their reports.
        statuses = ledger.peer_status()
        for voter in protocols:
            reported = decode_news(statuses[voter][1]).older_than.get(release) if voter in statuses else None
            found.update([voter] if reported is None else reported)
        return sorted(found - {own})

    def refresh(self) -> list[NodeNews]:
        """Update the directory, and return the current statuses of connected nodes, newest first.

        A disconnected node may be back soon, so its handlers stay in the directory for a while.
        """
        away = set(self._ledger.away())
        statuses = sorted((age_s, peer, status) for peer, (age_s, status) in self._ledger.peer_status().items())
        recent = [(age_s, peer, decode_news(status)) for age_s, peer, status in statuses if age_s < STATUS_EXPIRES_S]
        self._directory = HandlerDirectory.of([news for _, _, news in recent])
        self.are_upgraded = not self.older_than("0.4")
        return [news for age_s, peer, news in recent if age_s < STATUS_CURRENT_S and peer not in away]
