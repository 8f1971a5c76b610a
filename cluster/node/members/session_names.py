"""Whose a session is, in the words that people know: the node's name, else its address (pure)."""

from __future__ import annotations

from functools import cached_property

from quorate.cluster.engine.members.node_news import decode_news
from quorate.consensus import KeyService, SessionView


class SessionNames:
    """For one call: what is looked up is looked up once. `own_name`: of the node that answers."""

    def __init__(self, keys: KeyService, own_name: str) -> None:
        self._keys, self._own_name = keys, own_name

    def __call__(self, session: int) -> tuple[str, bool]:
        """-> whose it is, and whether it is open. ("", False) of a closed one that left nothing behind."""
        if session == self._keys.session:
            return self._own_name, True
        found = self._sessions.get(session)
        return ("", False) if found is None else (self._names.get(found.node) or found.node, found.open)

    @cached_property
    def _sessions(self) -> dict[int, SessionView]:
        return {one.number: one for one in self._keys.sessions()}

    @cached_property
    def _names(self) -> dict[str, str]:
        return {peer: decode_news(status).name for peer, (_, status) in self._keys.peer_status().items()}
