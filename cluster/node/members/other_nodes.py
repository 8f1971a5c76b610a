"""What the other nodes say of themselves each second, and which handlers they have (shell)."""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.engine.members.handler_directory import EMPTY_DIRECTORY, HandlerDirectory
from quorate.cluster.engine.members.node_news import NodeNews, decode_news
from quorate.consensus import KeyService

NEWS_OLD_S = 10.0  # a node that was silent for so long does not count


class OtherNodes:
    """`refresh` is called about once a second, by one thread; the others may be called by any."""

    def __init__(self, keys: KeyService) -> None:
        self._keys = keys
        self._directory = EMPTY_DIRECTORY  # replaced as a whole

    def news(self) -> list[NodeNews]:
        told = self._keys.peer_status().values()
        return [decode_news(status) for age_s, status in told if age_s < NEWS_OLD_S]

    def directory(self) -> HandlerDirectory:
        return self._directory

    def refresh(self) -> None:
        """A node without a link may come back soon, so its handlers are known; but the partitions that it read are others' by now."""
        away = set(self._keys.away())
        told = self._keys.peer_status().items()
        self._directory = HandlerDirectory.of(
            replace(decode_news(status), reads={}) if peer in away else decode_news(status)
            for peer, (age_s, status) in told
            if age_s < NEWS_OLD_S
        )
