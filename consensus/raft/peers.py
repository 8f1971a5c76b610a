"""Keeps a node's peer connections and replication state in step with the Raft membership.

A *learner* is a connected node that receives the log but is not a member. `Library` wraps pysyncobj and holds the
current members.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.library import Library, library_node
from quorate.consensus.raft.replication import Replication

LOG = logging.getLogger("quorate.consensus")
INVITED_S = 10.0  # stop dialing an invited node after this long: the caller has given up or mistyped the address


class Peers:
    """Dials the members and any invited nodes, and reports connection changes to Raft."""

    def __init__(self, environment: Environment, library: Library, replication: Replication) -> None:
        self._name = environment.node
        self._links = environment.links
        self._library = library
        self._replication = replication
        self._invited: dict[str, float] = {}  # the time at which each invitation expires
        for member in library.members:
            if member != self._name:
                self._links.dial(member)

    def set_members(self, members: tuple[str, ...]) -> None:
        """Switch to this membership, if it differs from the current one."""
        if members == self._library.members:
            return
        removed, added = self._library.set_members(members)
        for node in removed:  # disconnect it; if it reconnects, it is a learner
            self._replication.remove(node)
            self._links.forget(node.id)
        for node in added:
            self._replication.include(node)
            self._links.dial(node.id)
        LOG.info("group node=%s members=%s", self._name, ",".join(members))

    def invite(self, nodes: Iterable[str], now: float) -> None:
        """Dial nodes outside the known membership: a node that is to be added, a leader, or a configured peer.

        Only a leader sends the log, and either side may not know the other's address yet.
        """
        for node in nodes:
            self._links.dial(node)
            self._invited[node] = now + INVITED_S

    def expire_invitations(self, now: float) -> None:
        """Stop dialing nodes whose invitation has expired, unless they are connected or members."""
        for node in [node for node, until in self._invited.items() if now >= until]:
            if node in self._library.members:
                del self._invited[node]
            elif node in self._library.connected():
                self._invited[node] = now + INVITED_S
            else:
                del self._invited[node]
                self._links.forget(node)

    def on_connected(self, peer: str) -> None:
        self._library.on_connected(peer)
        self._replication.link_changed(library_node(peer))

    def on_disconnected(self, peer: str) -> None:
        self._library.on_disconnected(peer)
        self._replication.link_changed(library_node(peer))
