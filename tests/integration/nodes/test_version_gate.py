"""On a real Raft group, the version gates stay open while a node of the current version is unreachable."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.members import features
from quorate.cluster.node.members.node_news import NodeNews, encode_news
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.consensus import KeyService
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

LEASE_S = 600.0  # so that the session of a stopped node stays open


class Group:
    """Three voters, and two addresses for non-voting nodes."""

    def __init__(self, folder: Path) -> None:
        self._folder, self.addresses = folder, free_addresses(5)
        self.nodes: dict[int, tuple[KeyService, OtherNodes]] = {}

    def start(self, *numbers: int) -> None:
        for number in numbers:
            folder, voters = self._folder / str(number), self.addresses[:3]
            keys = KeyService(self.addresses[number], voters, folder, lease_s=LEASE_S, joining=number >= 3)
            keys.start()
            self.nodes[number] = keys, OtherNodes(keys)
        for number in numbers:
            self.nodes[number][0].wait_ready(60)

    def stop(self, *numbers: int) -> None:
        """Stop nodes, and wait until the others have lost their links to them."""
        for number in numbers:
            self.nodes.pop(number)[0].stop()
        gone = {self.addresses[number] for number in numbers}
        until(lambda: not any(gone & keys.peer_protocols().keys() for keys, _ in self.nodes.values()))

    def await_open_gates(self, sessions: int) -> None:
        """Do the nodes' housekeeping until each has this many open sessions, and takes none of them for old."""

        def are_open() -> bool:
            for keys, others in self.nodes.values():
                others.refresh()
                keys.broadcast_status(encode_news(NodeNews(protocols=others.protocols)))
            return all(len(others.protocols) == sessions - 1 for _, others in self.nodes.values())

        until(are_open)
        assert [others.older_than(features.UNIQUE_FINGERPRINTS) for _, others in self.nodes.values()] == [[]] * len(
            self.nodes
        )


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    group = Group(tmp_path)
    try:
        group.start(0, 1, 2, 3, 4)
        yield group
    finally:
        for keys, _ in group.nodes.values():
            keys.stop()


def test_every_node_knows_the_version_of_an_unreachable_one(group: Group) -> None:
    group.await_open_gates(sessions=5)
    # When a voter and a non-voting node are gone
    group.stop(2, 4)
    group.await_open_gates(sessions=5)
    # When a node restarts meanwhile, so that it has never seen them
    group.stop(1)
    group.start(1)
    group.await_open_gates(sessions=5)
    # When there is no quorum
    group.stop(0)
    group.await_open_gates(sessions=5)
