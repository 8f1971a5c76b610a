"""The cluster version and node-to-node messages, among real key services of this version and of release 0.2."""

from __future__ import annotations

import queue
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.all_tables import new_tables
from quorate.cluster.node.members.cluster_version import VersionTable
from quorate.cluster.node.topics.upgrade import Upgrade
from quorate.cluster.values.errors import Refused
from quorate.consensus import InvalidArgument, KeyService, StoredLedger
from quorate.consensus.replica.message_queue import MESSAGE_BYTES_MAX, QUEUED_BYTES_MAX, TICK_BYTES, MessageQueue
from tests.chaos.upgrades.versioned_node import unpack_release
from tests.integration.key_service.test_membership import WITHIN_S
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.slow]

OLD_NODE = """
import logging, sys, quorate
from quorate.consensus import KeyService
folder, listen, peers, joining = sys.argv[1:]
assert "released" in quorate.__file__
logging.basicConfig()
keys = KeyService(listen, peers.split(","), folder, joining=joining == "True")
keys.start()
sys.stdin.read()
keys.stop()
"""


@dataclass
class Member:
    keys: KeyService
    upgrade: Upgrade
    messages: queue.SimpleQueue[tuple[str, bytes]]


class Group:
    """Three founders and a non-voting node. Each can run either version on the same data directory."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.addresses = folder, free_addresses(4)
        self.new: dict[str, Member] = {}
        self.old: dict[str, subprocess.Popen[bytes]] = {}
        self.failures: list[BaseException] = []

    def start(self, address: str, *, may_have_old_nodes: bool = True) -> Member:
        table, founders = VersionTable(), self.addresses[:3]
        keys = KeyService(
            address,
            founders,
            self.folder / address,
            snapshot_every_s=0.2,
            joining=address not in founders,
            tables=[table],
            on_failure=self.failures.append,
        )
        member = Member(keys, Upgrade(keys, table, may_have_old_nodes, self.failures.append), queue.SimpleQueue())
        keys.on_message = lambda peer, data: member.messages.put((peer, data))
        self.new[address] = member
        keys.start()
        member.upgrade.start()
        return member

    def start_old(self, address: str) -> None:
        released, founders = self.folder / "released", self.addresses[:3]
        if not released.exists():
            unpack_release("0.2", released)
        arguments = [str(self.folder / address), address, ",".join(founders), str(address not in founders)]
        with (self.folder / "old.log").open("ab") as log:
            self.old[address] = subprocess.Popen(
                [sys.executable, "-c", OLD_NODE, *arguments], cwd=released, stdin=subprocess.PIPE, stderr=log
            )

    def old_log(self) -> str:
        return (self.folder / "old.log").read_text()

    def stop(self, address: str) -> None:
        if (member := self.new.pop(address, None)) is not None:
            member.upgrade.stop()
            member.keys.stop()
        else:
            process = self.old.pop(address)
            process.communicate(timeout=WITHIN_S)
            assert process.returncode == 0, self.old_log()

    def await_switch(self) -> None:
        until(lambda: all(member.upgrade.is_switched for member in self.new.values()))


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    made = Group(tmp_path)
    yield made
    for address in [*made.new, *made.old]:
        made.stop(address)
    assert made.failures == []


def test_a_cluster_without_old_topics_does_not_wait_for_an_absent_node_and_keeps_its_version(group: Group) -> None:
    a, b, c, _ = group.addresses
    group.start_old(c)  # the first election needs every founder
    members = [group.start(address, may_have_old_nodes=False) for address in (a, b)]
    for member in members:
        member.keys.wait_ready(WITHIN_S)
    until(lambda: members[0].upgrade.waits_for() == (c,))
    group.stop(c)
    assert all(member.upgrade.writes_task_log() for member in members)
    group.await_switch()

    for address in (a, b):
        group.stop(address)
    StoredLedger(group.folder / a, new_tables()).save(group.folder / "backup")
    tables = new_tables()
    StoredLedger(group.folder / "backup", tables)
    assert [table.is_switched for table in tables if isinstance(table, VersionTable)] == [True]

    restarted, _ = group.start(a), group.start(b)
    restarted.keys.wait_ready(WITHIN_S)
    assert restarted.upgrade.is_switched
    assert restarted.keys.share([]) == [], "the absent founder does not have to report its version"


def test_the_switch_waits_for_every_node_and_until_then_a_node_can_go_back(group: Group) -> None:
    a, b, c, non_voting = group.addresses
    group.start_old(non_voting)
    first, _ = group.start(a), group.start(b)
    group.start_old(c)
    until(lambda: non_voting in first.keys.nodes())
    group.stop(c)
    assert first.upgrade.waits_for() == tuple(sorted([c, non_voting]))

    third = group.start(c)
    until(lambda: first.upgrade.waits_for() == (non_voting,))
    third.keys.wait_ready(WITHIN_S)
    until(lambda: any((group.folder / c).glob("snapshot-0*")))
    session = third.keys.session
    group.stop(c)
    group.start_old(c)
    until(lambda: any(one.node == c and one.open and one.number != session for one in first.keys.sessions()))
    first.keys.send(c, b"an old node would log this as refused")
    assert not first.upgrade.writes_task_log()

    for address in (c, non_voting):
        group.stop(address)
        group.start(address)
    group.await_switch()
    assert first.upgrade.writes_task_log()
    assert "message_refused" not in group.old_log()


def test_after_a_forced_switch_an_old_node_is_refused_by_name_until_it_is_upgraded(
    group: Group, caplog: pytest.LogCaptureFixture
) -> None:
    a, b, c, _ = group.addresses
    first, _ = group.start(a), group.start(b)
    group.start_old(c)
    until(lambda: any(one.node == c for one in first.keys.sessions()))
    if first.keys.leader() == c:
        with pytest.raises(Refused, match="has not been upgraded"):
            first.upgrade.force(who="test", timeout_s=WITHIN_S)
        group.stop(c)
        until(lambda: first.keys.leader() in (a, b))
        group.start_old(c)
        until(lambda: c in first.keys.linked())

    assert first.upgrade.force(who="test", timeout_s=WITHIN_S) == [c]
    group.await_switch()
    until(lambda: f"upgrade {c}" in caplog.text and f"upgrade {c}" in group.old_log())
    assert c not in first.keys.linked()

    group.stop(c)
    upgraded = group.start(c)
    upgraded.keys.wait_ready(WITHIN_S)
    until(lambda: len({member.keys.statistics().state_hash for member in group.new.values()}) == 1)


def test_the_switch_cannot_be_forced_without_a_quorum_of_upgraded_voters(group: Group) -> None:
    a, b, c, _ = group.addresses
    group.start_old(b)
    group.start_old(c)
    only = group.start(a)
    only.keys.wait_ready(WITHIN_S)
    with pytest.raises(Refused, match="would have no quorum"):
        only.upgrade.force(who="test", timeout_s=WITHIN_S)
    assert not only.upgrade.is_switched


def test_messages_arrive_in_order_and_a_flood_is_dropped_without_harming_the_group(
    group: Group, caplog: pytest.LogCaptureFixture
) -> None:
    a, b, c, non_voting = group.addresses
    first, second, _, third = (group.start(address, may_have_old_nodes=False) for address in group.addresses)
    until(lambda: first.keys.linked() == {b, c, non_voting} and a in second.keys.linked() & third.keys.linked())
    group.await_switch()
    sent = [b"%d" % number for number in range(500)]
    for sender, source, receiver, target in [(first, a, third, non_voting), (third, non_voting, first, a)]:
        for data in sent:
            sender.keys.send(target, data)
        assert [receiver.messages.get(timeout=WITHIN_S) for _ in sent] == [(source, data) for data in sent]

    with pytest.raises(InvalidArgument, match="the limit is 131072"):
        first.keys.send(b, bytes(MESSAGE_BYTES_MAX + 1))
    first.keys.send("127.0.0.1:1", b"dropped, because there is no link")
    second.keys.on_message, large = None, bytes(MESSAGE_BYTES_MAX)
    caplog.clear()
    for _ in range(5_000):
        first.keys.send(b, large)
    first.keys.barrier(timeout_s=WITHIN_S)
    assert "reason=lost" not in caplog.text


def test_the_message_queue_is_bounded_and_is_emptied_in_small_portions() -> None:
    messages, large = MessageQueue(), bytes(MESSAGE_BYTES_MAX)
    for _ in range(1_000):
        messages.put("a:1", large)
    portions = [len(portion) * len(large) for portion in iter(messages.take, [])]
    assert QUEUED_BYTES_MAX // 2 < sum(portions) <= QUEUED_BYTES_MAX
    assert max(portions) <= TICK_BYTES
