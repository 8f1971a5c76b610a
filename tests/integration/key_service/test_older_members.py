"""Agreement on the voters among real key services of this version and of older releases, and rollbacks to those."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus import KeyService
from tests.chaos.upgrades.versioned_node import shared_release
from tests.integration.key_service.test_membership import WITHIN_S
from tests.waiting import until

pytestmark = pytest.mark.slow

SNAPSHOT_EVERY_S = 0.2
OLD_MEMBER = f"""
import json, sys, quorate
from quorate.consensus import KeyService
folder, listen, *peers = sys.argv[1:]
assert "released" in quorate.__file__
keys = KeyService(listen, peers, folder, snapshot_every_s={SNAPSHOT_EVERY_S})
keys.start()
for line in sys.stdin:
    print(json.dumps(getattr(keys, line.strip())()), flush=True)
keys.stop()
"""


class Group:
    """Three founders and a fourth address. Each can run either version on the same data directory."""

    def __init__(self, folder: Path, release: str) -> None:
        self.folder, self.released = folder, shared_release(release)
        *founders, self.stray = free_addresses(4)
        self.founders = sorted(founders)
        self.new: dict[str, KeyService] = {}
        self.old: dict[str, subprocess.Popen[str]] = {}

    def start_new(self, address: str, peers: Sequence[str] = ()) -> KeyService:
        self.stop(address)
        keys = KeyService(address, peers or self.founders, self.folder / address, snapshot_every_s=SNAPSHOT_EVERY_S)
        self.new[address] = keys
        keys.start()
        return keys

    def start_old(self, address: str, peers: Sequence[str] = ()) -> None:
        self.stop(address)
        command = [sys.executable, "-c", OLD_MEMBER, str(self.folder / address), address, *(peers or self.founders)]
        self.old[address] = subprocess.Popen(
            command, cwd=self.released, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def ask_old(self, address: str, method: str) -> Any:
        process = self.old[address]
        assert process.stdin is not None
        assert process.stdout is not None
        print(method, file=process.stdin, flush=True)
        return json.loads(process.stdout.readline())

    def founding(self, address: str) -> Any:
        return self.new[address]._started().replica.raft.log.founding

    def stop(self, address: str) -> None:
        if address in self.new:
            self.new.pop(address).stop()
        elif address in self.old:
            self.old.pop(address).communicate(timeout=WITHIN_S)


@pytest.fixture
def group(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Group]:
    made = Group(tmp_path, getattr(request, "param", "0.5"))
    yield made
    for address in [*made.new, *made.old]:
        made.stop(address)


def test_a_rolling_upgrade_repairs_an_old_node_that_counts_itself_as_a_voter(group: Group) -> None:
    # Given
    for address in group.founders:
        group.start_old(address)
    for address in group.founders:
        group.ask_old(address, "wait_ready")
    group.start_old(group.stray)
    group.ask_old(group.stray, "wait_ready")
    assert group.stray in group.ask_old(group.stray, "members")
    # When
    for address in (group.stray, *group.founders):
        group.start_new(address).wait_ready(WITHIN_S)
    # Then
    until(lambda: all(list(keys.members()) == group.founders for keys in group.new.values()))
    until(lambda: not any(keys.disagreement for keys in group.new.values()))
    until(lambda: all(map(group.founding, group.new)))
    assert len(set(map(group.founding, group.new))) == 1


def test_an_old_node_that_starts_without_joining_is_told_the_voters(group: Group) -> None:
    for keys in [group.start_new(address) for address in group.founders]:
        keys.wait_ready(WITHIN_S)
    group.start_old(group.stray)
    until(lambda: group.ask_old(group.stray, "members") == group.founders)


def test_old_nodes_with_different_voters_and_no_quorum_for_either_list_are_reported(group: Group) -> None:
    # Given two nodes, one of which also counts a node that never starts
    first, second, absent = group.founders
    peers = {first: [second], second: [first, absent]}
    for address in peers:
        group.start_old(address, peers[address])
    for address in peers:
        group.ask_old(address, "wait_ready")
    # When
    services = [group.start_new(address, peers[address]) for address in peers]
    # Then they report it, and keep working
    until(lambda: all("has the voters" in keys.disagreement for keys in services))
    services[0].barrier(timeout_s=WITHIN_S)


@pytest.mark.parametrize("group", ["0.3", "0.5"], indirect=True)
def test_a_group_can_be_rolled_back_and_keeps_its_identity_for_the_next_upgrade(group: Group) -> None:
    # Given a group that this version has founded
    for keys in [group.start_new(address) for address in group.founders]:
        keys.wait_ready(WITHIN_S)
    first = group.founders[0]
    founding = until(lambda: group.founding(first))
    until(lambda: all((group.folder / address / "founding").exists() for address in group.founders))
    [key] = group.new[first].reserve(1, timeout_s=WITHIN_S)
    group.new[first].execute([key], timeout_s=WITHIN_S)
    until(lambda: all(any((group.folder / address).glob("snapshot-0*")) for address in group.founders))
    # When
    for address in group.founders:
        group.start_old(address)
        group.ask_old(address, "wait_ready")
    (group.folder / first / "founding").unlink()  # as if its disk had been replaced in the meantime
    for address in group.founders:
        group.start_new(address).wait_ready(WITHIN_S)
    # Then
    until(lambda: all(group.founding(address) == founding for address in group.founders))
    assert group.new[first].is_executed(key, linearizable=True, timeout_s=WITHIN_S)
