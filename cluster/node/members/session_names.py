"""Resolves a session to the name of its node, or else to its address."""

from __future__ import annotations

from functools import cached_property

from quorate.cluster.node.members.node_news import decode_news
from quorate.consensus import KeyService, SessionView


class SessionNames:
    """Caches its lookups, so use one instance per request. `own_name` is this node's name."""

    def __init__(self, ledger: KeyService, own_name: str) -> None:
        self._ledger = ledger
        self._own_name = own_name

    def __call__(self, session: int) -> tuple[str, bool]:
        """Return the session's node and whether it is open, or `("", False)` if the ledger has forgotten it."""
        if session == self._ledger.session:
            return self._own_name, True
        found = self._sessions.get(session)
        return ("", False) if found is None else (self._names.get(found.node) or found.node, found.open)

    @cached_property
    def _sessions(self) -> dict[int, SessionView]:
        return {one.number: one for one in self._ledger.sessions()}

    @cached_property
    def _names(self) -> dict[str, str]:
        return {peer: decode_news(status).name for peer, (_, status) in self._ledger.peer_status().items()}
