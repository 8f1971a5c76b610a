"""Tests Raft membership changes under load: adding and removing nodes, restarts, non-voting nodes and lost disks."""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.members.vote_keeper import VoteKeeper
from quorate.consensus import ConsensusError, KeyService, NoQuorum, Refused, StoredLedger
from tests.waiting import until

pytestmark = pytest.mark.slow
WITHIN_S = 30.0


class Group:
    """Key services in this process, by address."""

    def __init__(self, directory: Path, addresses: list[str]) -> None:
        self.directory, self.addresses = directory, addresses
        self.services: dict[str, KeyService] = {}

    def start(self, address: str, *, joining: bool = False, peers: list[str] | None = None) -> KeyService:
        service = KeyService(
            address,
            self.addresses[:3] if peers is None else peers,
            self.directory / address.replace(":", "_"),
            cluster="membership",
            snapshot_every_s=0.5,
            lease_s=5.0,
            joining=joining,
        )
        service.start()
        self.services[address] = service
        return service

    def stop(self, address: str) -> None:
        self.services.pop(address).stop()

    def leader(self) -> str:
        found: list[str] = []

        def one_leads() -> bool:
            found[:] = [a for a, s in self.services.items() if s.statistics().is_leader]
            return len(found) == 1

        until(one_leads)
        return found[0]

    def agree(self) -> bool:
        """Return whether all replicas have the same state hash and applied index."""
        return len({(s.statistics().state_hash, s.statistics().last_applied) for s in self.services.values()}) == 1


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    made = Group(tmp_path, free_addresses(4))
    try:
        for address in made.addresses[:3]:
            made.start(address)
        for service in made.services.values():
            service.wait_ready(WITHIN_S)
        yield made
    finally:
        for service in made.services.values():
            service.stop()


def test_a_new_member_catches_up_and_is_still_a_voter_after_a_restart(group: Group) -> None:
    a, b, c, d = group.addresses
    first = group.services[a]
    keys = first.reserve(2_000)
    for start in range(0, 2_000, 20):
        first.execute(keys[start : start + 20])
    until(lambda: bool(list(group.directory.glob("*/snapshot-0*"))))

    group.start(d, joining=True, peers=[a, b, c])
    assert set(first.add_member(d, timeout_s=WITHIN_S)) == {a, b, c, d}
    joined = group.services[d]
    joined.wait_ready(WITHIN_S)
    assert all(joined.executed(keys))
    assert joined.reserve(5).start == 2_001

    for address in (c, d):  # the change is in their logs, whatever their command lines say
        group.stop(address)
    group.start(c, peers=[a, b, c])
    group.start(d, peers=[a, b, c])
    for address in (c, d):
        group.services[address].wait_ready(WITHIN_S)
        assert set(group.services[address].members()) == {a, b, c, d}
    group.stop(a)
    group.services[d].reserve(1, timeout_s=WITHIN_S)  # three of four
    group.stop(b)
    with pytest.raises(ConsensusError):
        group.services[d].reserve(1, timeout_s=2.0)  # two of four are no majority


def test_a_non_voting_node_works_and_survives_a_leader_change(group: Group) -> None:
    a, b, c, d = group.addresses
    worker = group.start(d, joining=True, peers=[a, b, c])
    worker.wait_ready(WITHIN_S)
    keys = worker.reserve(10)
    worker.execute(keys[:5])
    leader = group.leader()
    assert set(group.services[leader].members()) == {a, b, c}
    assert group.services[leader].nodes() == sorted(group.addresses)
    # When the leader stops, the election does not need the non-voting node
    group.stop(leader)
    assert worker.reserve(1, timeout_s=WITHIN_S).start == keys.stop
    assert all(worker.executed(keys[:5]))
    # Stopping the non-voting node does not affect the group
    group.stop(d)
    survivor = next(iter(group.services.values()))
    survivor.reserve(1, timeout_s=WITHIN_S)
    # It keeps its state after a restart
    again = group.start(d, joining=True, peers=[a, b, c])
    again.wait_ready(WITHIN_S)
    assert all(again.executed(keys[:5]))


def test_a_non_voting_node_replaces_a_lost_voter(group: Group) -> None:
    a, b, c, d = group.addresses
    group.start(d, joining=True, peers=[a, b, c]).wait_ready(WITHIN_S)
    leader = group.services[group.leader()]
    lost = next(address for address in (a, b, c) if group.services[address] is not leader)
    group.stop(lost)
    keepers = [VoteKeeper(service, after_s=0.2) for service in group.services.values()]  # the leader may change

    def is_replaced() -> bool:
        for keeper in keepers:
            keeper.update()
        return set(leader.members()) == {a, b, c, d} - {lost}

    until(is_replaced)
    leader.reserve(1, timeout_s=WITHIN_S)


def test_a_removed_node_forces_no_election_and_does_not_count_toward_the_quorum(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b, c, _ = group.addresses
    for service in group.services.values():  # otherwise a leader steps down if its only follower is briefly slow
        settings = service._started().replica.raft.library.node._SyncObj__conf
        monkeypatch.setattr(settings, "leaderFallbackTimeout", WITHIN_S)
    leader = group.leader()
    leaving = next(address for address in (a, b, c) if address != leader)
    staying = group.services[leader]
    assert set(staying.remove_member(leaving, timeout_s=WITHIN_S)) == {a, b, c} - {leaving}
    term = staying.statistics().term

    removed = group.services[leaving]
    until(lambda: leaving not in removed.members())  # it learns of its removal
    group.stop(leaving)
    again = group.start(leaving)  # an operator forgot to take it away
    quiet_since = time.monotonic()
    while time.monotonic() - quiet_since < 3.0:
        staying.barrier(timeout_s=WITHIN_S)
    assert staying.statistics().term == term, "the removed node forced an election"
    assert not again.statistics().is_leader
    monkeypatch.undo()

    survivor = next(address for address in (a, b, c) if address not in (leader, leaving))
    group.stop(survivor)
    with pytest.raises(ConsensusError):  # two of two are needed: the removed one does not count
        staying.reserve(1, timeout_s=2.0)


def test_a_leader_that_is_removed_hands_over_first(group: Group) -> None:
    leader = group.leader()
    rest = set(group.addresses[:3]) - {leader}
    assert set(group.services[leader].remove_member(leader, timeout_s=WITHIN_S)) == rest
    group.stop(leader)
    new = group.leader()
    assert new in rest
    group.services[new].reserve(1, timeout_s=WITHIN_S)


def test_an_unreachable_node_is_not_added(group: Group) -> None:
    first = group.services[group.addresses[0]]
    with pytest.raises(NoQuorum):
        first.add_member(group.addresses[3], timeout_s=2.0)
    with pytest.raises(Refused, match="host:port"):
        first.add_member("nonsense")
    first.reserve(1, timeout_s=WITHIN_S)
    assert set(first.members()) == set(group.addresses[:3])


def test_a_leader_that_is_stopped_hands_over_without_an_election_timeout(group: Group) -> None:
    until(group.agree)
    leader = group.leader()
    term = group.services[leader].statistics().term
    group.stop(leader)
    assert group.services[group.leader()].statistics().term == term + 1
    group.services[group.leader()].reserve(1, timeout_s=WITHIN_S)


def test_a_non_voting_node_with_one_peer_follows_a_change_of_the_leader(group: Group) -> None:
    contact = group.leader()
    worker = group.start(group.addresses[3], joining=True, peers=[contact])
    worker.wait_ready(WITHIN_S)

    group.stop(contact)
    group.leader()
    group.start(contact)

    assert len(worker.reserve(1, timeout_s=WITHIN_S)) == 1


def test_a_non_voting_node_that_missed_the_move_of_all_voters_finds_them_through_its_peers(tmp_path: Path) -> None:
    old, new, absent = addresses = free_addresses(3)
    group = Group(tmp_path, addresses)
    try:
        founder = group.start(old, peers=[old])
        former_voter = group.start(absent, joining=True, peers=[old])
        founder.add_member(absent, timeout_s=WITHIN_S)
        former_voter.remove_member(absent, timeout_s=WITHIN_S)
        group.stop(absent)
        successor = group.start(new, joining=True, peers=[old])
        founder.add_member(new, timeout_s=WITHIN_S)
        successor.remove_member(old, timeout_s=WITHIN_S)
        group.stop(old)

        returned = group.start(absent, joining=True, peers=[new])

        returned.wait_ready(WITHIN_S)
        assert list(returned.members()) == [new]
    finally:
        for service in group.services.values():
            service.stop()


@pytest.mark.parametrize("listed", [1, 3])
def test_a_new_node_that_is_not_set_to_join_becomes_a_non_voting_node_and_says_so(
    group: Group, listed: int, caplog: pytest.LogCaptureFixture
) -> None:
    voters, address = tuple(sorted(group.addresses[:3])), group.addresses[3]
    peers = sorted(voters, key=lambda voter: voter == group.leader())[:listed]  # followers first
    for _ in range(2):
        stray = group.start(address, peers=peers)
        stray.wait_ready(WITHIN_S)
        assert stray.members() == voters
        group.stop(address)
    assert f"joined_as_non_voter node={address}" in caplog.text
    # And it can be added
    stray = group.start(address, peers=peers)
    assert address in group.services[voters[0]].add_member(address, timeout_s=WITHIN_S)
    until(lambda: address in stray.members())


def test_founders_need_the_same_peers_but_may_leave_themselves_out(tmp_path: Path) -> None:
    group = Group(tmp_path, free_addresses(3))
    first, second, third = group.addresses
    try:
        group.start(first, peers=[second, third])
        group.start(second, peers=[first, third])
        mistaken = group.start(third, peers=[first])
        until(lambda: mistaken.disagreement)
        with pytest.raises(NoQuorum, match="same --peers"):
            mistaken.wait_ready(0.1)
        # When its peers are corrected
        group.stop(third)
        group.start(third, peers=[first, second])
        for service in group.services.values():
            service.wait_ready(WITHIN_S)
            assert service.members() == tuple(sorted(group.addresses))
        until(lambda: not any(service.disagreement for service in group.services.values()))
    finally:
        for address in list(group.services):
            group.stop(address)


def test_a_node_with_the_data_of_the_group_before_a_restore_is_ignored_and_reported(group: Group) -> None:
    restored, stale, lost = group.addresses[:3]
    until(
        lambda: all(group.directory.joinpath(one.replace(":", "_"), "founding").exists() for one in (restored, stale))
    )
    for address in (restored, stale, lost):
        group.stop(address)
    directory = group.directory / restored.replace(":", "_")
    StoredLedger(directory).begin_anew(directory, restored)
    # When
    services = [group.start(stale), group.start(restored)]
    # Then
    until(lambda: all("belongs to cluster" in service.disagreement for service in services))
    services[1].barrier(timeout_s=WITHIN_S)
    assert (services[0].leader(), services[1].linked()) == (None, set())


def test_a_joining_node_has_no_quorum_on_its_own(tmp_path: Path) -> None:
    own, other = free_addresses(2)
    alone = KeyService(own, [other], tmp_path, cluster="membership", joining=True)
    alone.start()
    try:
        with pytest.raises(NoQuorum):
            alone.wait_ready(2.0)
    finally:
        alone.stop()


def test_a_node_with_a_wiped_disk_does_not_count_until_it_has_caught_up(group: Group) -> None:
    a, b, c = group.addresses[:3]
    leader = group.leader()
    lost, lagging = (address for address in (a, b, c) if address != leader)
    group.stop(lagging)
    keys = group.services[leader].reserve(500)
    group.services[leader].execute(keys)  # on two disks
    group.stop(lost)
    shutil.rmtree(group.directory / lost.replace(":", "_"))
    group.stop(leader)

    for address in (lost, lagging):  # a quorum, but neither node has the acknowledged marks
        group.start(address)
    with pytest.raises(NoQuorum):
        group.services[lost].wait_ready(3.0)

    group.start(leader)
    for service in group.services.values():
        service.wait_ready(WITHIN_S)
    until(lambda: all(group.services[lost].executed(keys)))
    group.stop(leader)
    assert group.services[lost].is_executed(keys[0], linearizable=True, timeout_s=WITHIN_S)  # it counts again


def test_a_node_with_stale_membership_does_not_confirm_a_change(group: Group) -> None:
    leader = group.leader()
    lagging, removed = (address for address in group.addresses[:3] if address != leader)
    fourth = group.addresses[3]
    group.start(fourth, joining=True)
    group.stop(lagging)
    group.services[leader].add_member(fourth, timeout_s=WITHIN_S)
    group.services[leader].remove_member(removed, timeout_s=WITHIN_S)
    for address in (leader, removed, fourth):
        group.stop(address)

    alone = group.start(lagging)
    with pytest.raises(NoQuorum):
        alone.add_member(removed, timeout_s=0.5)
    with pytest.raises(NoQuorum):
        asyncio.run(alone.aremove_member(fourth, timeout_s=0.5))

    for address in (leader, removed, fourth):
        group.start(address)
    assert set(alone.add_member(removed, timeout_s=WITHIN_S)) == set(group.addresses)
