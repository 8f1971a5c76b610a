"""Nodes that several threads of one process build at the same time: the library takes its journal from a name of its module."""

from __future__ import annotations

import socket
import threading
from random import Random
from typing import Any

import pysyncobj.syncobj

from quorate.consensus.config import LedgerConfig
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.raft_node import RaftNode
from tests.simulation.machines.clock import Timeline
from tests.simulation.machines.network import Network, SimLinks
from tests.unit.consensus.storage.stored import new_disk, opened


def test_importing_the_library_leaves_the_socket_module_working() -> None:
    assert socket.inet_ntop(socket.AF_INET, bytes([127, 0, 0, 1])) == "127.0.0.1"


def test_a_node_gets_its_own_journal_while_another_thread_builds_one() -> None:
    other_is_built = threading.Event()

    def build(name: str, clock: Any) -> RaftNode:
        links = SimLinks(Network(Timeline(), Random(0)), name)
        environment = Environment(node=name, links=links, config=LedgerConfig(), clock=clock, rng=Random(0))
        storage = opened(new_disk(), node=name, founders=(name,))
        return RaftNode(environment, storage, None)  # type: ignore[arg-type]  # nothing is applied

    def build_other() -> None:
        build("n2:7000", lambda: 0.0)
        other_is_built.set()

    other = threading.Thread(target=build_other)

    def clock() -> float:
        """Within the library's constructor, before it asks for its journal, the other thread gets its chance."""
        if pysyncobj.syncobj.monotonicTime is clock and other.ident is None:
            other.start()
            other_is_built.wait(0.3)
        return 0.0

    node = build("n1:7000", clock)
    other.join(10)
    assert other_is_built.is_set()
    assert node.library.node._SyncObj__raftLog is node.log.journal
