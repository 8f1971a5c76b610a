"""Decides which nodes may be too old for a feature, including those that this node is not connected to.

A node's version shows in the protocol of its link. The protocol is remembered for the node's session, because a session
belongs to one process: a node that restarts with another version opens a new one. Nodes include the protocols that they
know in their status. That informs non-voting nodes, which have no links to each other, and a node that starts while
another is silent.

Only a session that no running node has ever had a link to is of unknown version. It counts as old until it closes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeVersions:
    """One node's knowledge of the other nodes' versions.

    Attributes:
        sessions: The address of the node of each open session, without this node's own.
        links: The protocol of each connected node, by address.
    """

    sessions: Mapping[int, str]
    links: Mapping[str, int]

    def protocols(self, known: Iterable[Mapping[int, int]]) -> dict[int, int]:
        """Return the protocol of each open session for which it is known.

        `known` are earlier results, of this node and of others. A link overrides them, and the oldest protocol applies
        if they disagree.
        """
        found: dict[int, int] = {}
        for protocols in known:
            for session in protocols.keys() & self.sessions.keys():
                found[session] = min(protocols[session], found.get(session, protocols[session]))
        return found | {session: self.links[node] for session, node in self.sessions.items() if node in self.links}

    def older_than(self, protocol_min: int, known: Iterable[Mapping[int, int]]) -> set[str]:
        """Return the nodes that are connected or have an open session, and are not known to speak this protocol."""
        protocols = self.protocols(known)
        older = {node for session, node in self.sessions.items() if protocols.get(session, 0) < protocol_min}
        return older | {node for node, protocol in self.links.items() if protocol < protocol_min}
