"""A node that is to be added is called by the leader, and not for ever: its address may have been mistyped."""

from __future__ import annotations

from random import Random

from quorate.consensus.config import LedgerConfig
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.peers import INVITED_S
from quorate.consensus.raft.raft_node import RaftNode
from tests.simulation.machines.clock import Timeline
from tests.simulation.machines.network import Network, SimLinks
from tests.unit.consensus.storage.stored import new_disk, opened

OWN, MISTYPED, THERE = "n1:7000", "n8:7000", "n9:7000"


def test_who_does_not_come_is_called_no_more_and_who_is_there_stays() -> None:
    # Given
    links = SimLinks(Network(Timeline(), Random(0)), OWN)
    environment = Environment(node=OWN, links=links, config=LedgerConfig(), clock=lambda: 0.0, rng=Random(0))
    node = RaftNode(environment, opened(new_disk(), node=OWN, founders=(OWN,)), None)  # type: ignore[arg-type]
    peers = node._peers
    peers.invite([MISTYPED, THERE], 0.0)
    peers.on_connected(THERE)
    # When
    peers.expire_invitations(INVITED_S - 1)
    assert links.dialled == {MISTYPED, THERE}
    peers.expire_invitations(INVITED_S)
    # Then
    assert links.dialled == {THERE}
    peers.on_disconnected(THERE)
    peers.expire_invitations(2 * INVITED_S)
    assert links.dialled == set()
