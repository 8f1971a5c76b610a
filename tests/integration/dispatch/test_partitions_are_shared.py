"""Partition keepers on a real Raft group share, hand over and take over partition numbers."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.partitions.partition_keeper import PartitionKeeper
from quorate.cluster.node.partitions.partitions_table import PartitionsTable
from quorate.cluster.values.log.ownership import Grant
from quorate.consensus import KeyService
from tests.waiting import until

pytestmark = pytest.mark.timeout(120)

WITHIN_S = 30.0
LEASE_S = 600.0  # so that no number moves because a session ended


class Reader:
    """Records its grants, and completes a handover when `releases` is true."""

    partition_count, trouble = 6, ""

    def __init__(self) -> None:
        self.grants: Mapping[int, Grant] = {}
        self.releases = True

    def assign(self, grants: Mapping[int, Grant]) -> None:
        self.grants = grants

    def has_released(self, number: int, epoch: int) -> bool:
        return self.releases


class Member:
    def __init__(self, address: str, peers: Sequence[str], folder: Path, failures: list[BaseException]) -> None:
        self.address, self.reader = address, Reader()
        self.table = PartitionsTable()
        tables = [self.table]
        self.keys = KeyService(address, peers, folder, tables=tables, lease_s=LEASE_S, on_failure=failures.append)
        context = SimpleNamespace(settings=SimpleNamespace(listen=address), ledger=self.keys, failed=failures.append)
        self.keeper = PartitionKeeper(context, self.table, self.reader)
        self.keys.start()
        self.keeper.start()

    @property
    def numbers(self) -> list[int]:
        """The partitions that this member owns, including those that it is handing over."""
        return sorted(self.keeper._assigned)

    def stop(self) -> None:
        self.keeper.stop()
        self.keys.stop()


def await_shares(members: Sequence[Member]) -> None:
    def is_shared() -> bool:
        kept = [[n for n, grant in each.reader.grants.items() if not grant.is_leaving] for each in members]
        return len({n for each in kept for n in each}) == 6 and all(len(each) == 6 // len(members) for each in kept)

    until(is_shared)


@pytest.fixture
def members(tmp_path: Path) -> Iterator[list[Member]]:
    """Three voters that share six numbers, the leader first."""
    addresses, failures, started = free_addresses(3), list[BaseException](), []
    with contextlib.ExitStack() as ended:
        for index, address in enumerate(addresses):
            started.append(Member(address, addresses, tmp_path / str(index), failures))
            ended.callback(started[-1].stop)
        until(lambda: not any(each.keeper.is_cut_off for each in started))
        await_shares(started)
        yield sorted(started, key=lambda each: each.keys.leader() != each.address)
    assert failures == []


def test_numbers_are_handed_over_when_a_node_is_drained_demoted_or_stopped(members: list[Member]) -> None:
    leader, second, third = members
    until(lambda: not any(each.keeper.trouble for each in members))
    assert sorted(each.numbers[0] for each in members) == [0, 1, 2]
    # When a node is drained, it keeps its numbers until its reader has finished
    third.reader.releases = False
    third.keeper.set_drained(True)
    until(lambda: all(grant.is_leaving for grant in third.reader.grants.values()))
    assert (len(third.numbers), third.keeper.has_drained) == (2, False)
    third.reader.releases = True
    await_shares([leader, second])
    until(lambda: third.keeper.has_drained)
    third.keeper.set_drained(False)
    await_shares(members)
    # When a node loses its vote
    leader.keys.remove_member(third.address)
    await_shares([leader, second])
    until(lambda: third.numbers == [])
    # When a node stops
    kept = dict(leader.reader.grants)
    assert second.keeper.leave(WITHIN_S)
    await_shares([leader])
    assert kept.items() <= leader.reader.grants.items()
    assert all(grant.is_clean for number, grant in leader.reader.grants.items() if number not in kept)


def test_a_closed_connection_is_reported_and_the_owners_are_watched_only_while_one_is_absent(members) -> None:
    def is_unwatched():
        return not any(each.keeper._owner_watch._thread for each in members[:2])

    keys, linked = members[0].keys, []
    wake_keeper = keys.on_group_change
    keys.on_group_change = lambda: (linked.append(keys.linked()), wake_keeper())
    until(is_unwatched)
    members[2].stop()
    until(lambda: {members[1].address} in linked)
    await_shares(members[:2])
    until(is_unwatched)


def test_a_new_leader_takes_over_from_a_dead_one_and_a_lone_node_is_cut_off(members: list[Member]) -> None:
    leader, second, third = members
    lost = sorted(number for number, grant in leader.reader.grants.items() if not grant.is_leaving)
    # When the leader goes without a handover
    leader.stop()
    await_shares([second, third])
    grants = {**second.reader.grants, **third.reader.grants}
    assert sorted(number for number, grant in grants.items() if not grant.is_clean) == lost
    # When the quorum is lost
    second.stop()
    until(lambda: third.keeper.is_cut_off)
    assert len(third.numbers) == 3
    assert not third.keeper.leave(LEASE_S)
    until(lambda: third.numbers == [])
