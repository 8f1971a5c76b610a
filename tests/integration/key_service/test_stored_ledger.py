"""Tests recovery after losing the quorum: reading a stored ledger, backing it up, and restarting from one node."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus import DataDirectoryError, InvalidArgument, KeyService, StoredLedger


class Group:
    def __init__(self, folder: Path) -> None:
        self.folder, self.nodes = folder, free_addresses(4)
        self.members = {node: self.start(node, self.nodes[:3]) for node in self.nodes[:3]}
        for member in self.members.values():
            member.wait_ready()

    def start(self, node: str, peers: list[str], *, joining: bool = False) -> KeyService:
        service = KeyService(
            node, peers, self.directory(node), cluster="stored", lease_s=2.0, snapshot_every_s=0.5, joining=joining
        )
        service.start()
        return service

    def directory(self, node: str) -> Path:
        return self.folder / node.replace(":", "-")

    def stop(self) -> None:
        for member in self.members.values():
            member.stop()


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    made = Group(tmp_path)
    yield made
    made.stop()


def test_one_survivor_recovers_all_acknowledged_changes(group: Group, tmp_path: Path) -> None:
    survivor, *lost, newcomer = group.nodes
    first = group.members[survivor]
    keys = first.reserve(100)
    first.execute(keys[:60])
    first.confirm("value", first.bind("value", keys[99], 1 << 61).key)
    group.stop()
    # When
    stored = StoredLedger(group.directory(survivor))
    assert (stored.cluster, stored.node, set(stored.members)) == ("stored", survivor, {survivor, *lost})
    assert stored.time_ms > 1_700_000_000_000
    moved = stored.begin_anew(group.directory(survivor), survivor)
    assert moved is not None
    assert StoredLedger(moved).index == stored.index
    # Then
    group.members = {survivor: group.start(survivor, [survivor, *lost])}
    again = group.members[survivor]
    again.wait_ready()
    assert again.members() == (survivor,)
    assert again.executed(keys) == [True] * 60 + [False] * 40
    assert again.bind("value", again.reserve(1)[0], 1 << 61).key == keys[99]
    assert min(again.reserve(10)) > max(keys)
    group.members[newcomer] = group.start(newcomer, [survivor], joining=True)
    assert set(again.add_member(newcomer)) == {survivor, newcomer}
    group.members[newcomer].wait_ready()
    assert group.members[newcomer].executed(keys) == [True] * 60 + [False] * 40


def test_a_live_ledger_can_be_backed_up_and_a_damaged_backup_is_detected(group: Group, tmp_path: Path) -> None:
    node = group.nodes[0]
    file = tmp_path / "copy"
    for _ in range(20):
        keys = group.members[node].reserve(50)
        group.members[node].execute(keys)
        applied = group.members[node].statistics().last_applied  # before the copy, since lease renewals advance it
        StoredLedger(group.directory(node)).save(file)
        saved = StoredLedger(file)
        assert all(map(saved.is_executed, keys))
        assert saved.index >= applied
    assert [path.name for path in tmp_path.iterdir() if path.is_file()] == ["copy"]
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)
    with pytest.raises(DataDirectoryError, match="damaged"):
        StoredLedger(file)


def test_an_invalid_or_locked_ledger_path_is_refused(group: Group, tmp_path: Path) -> None:
    (tmp_path / "text").write_text("a")
    for path in (tmp_path / "none", tmp_path / "text", tmp_path):
        with pytest.raises(DataDirectoryError, match=str(path)):
            StoredLedger(path)
    node = group.nodes[0]
    with pytest.raises(DataDirectoryError, match="in use by another process"):
        StoredLedger(group.directory(node)).begin_anew(group.directory(node), node)


def test_no_key_is_issued_again_however_often_one_backup_is_restored(tmp_path: Path) -> None:
    [node], directory, backup = free_addresses(1), tmp_path / "keys", tmp_path / "backup"
    with KeyService(node, [], directory) as service:
        StoredLedger(directory).save(backup)
        held = service.reserve(1000)
    for _ in range(2):
        StoredLedger(backup).begin_anew(directory, node)
        with KeyService(node, [], directory) as service:
            service.execute(held)
            before, held = held, service.reserve(1000)
        assert before[-1] < held[0] < 2**53
    for first_key in (held[0], 2**53):
        with pytest.raises(InvalidArgument, match="first_key"):
            StoredLedger(directory).begin_anew(directory, node, first_key=first_key)
    StoredLedger(backup).begin_anew(directory, node, first_key=held.stop)
    assert StoredLedger(directory).high_water == held.stop
