"""Node-to-node messages among real key services."""

from __future__ import annotations

import queue
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus import InvalidArgument, KeyService
from quorate.consensus.replica.raft_thread import MESSAGE_BYTES_MAX, QUEUED_BYTES_MAX, TICK_BYTES, MessageQueue
from tests.integration.key_service.test_membership import WITHIN_S
from tests.waiting import until

pytestmark = pytest.mark.slow


@dataclass
class Member:
    keys: KeyService
    messages: queue.SimpleQueue[tuple[str, bytes]]


@pytest.fixture
def group(tmp_path: Path) -> Iterator[dict[str, Member]]:
    """Three founders and a non-voting node, by address."""
    addresses, members, failures = free_addresses(4), {}, []
    for address in addresses:
        is_joining = address == addresses[3]
        keys = KeyService(address, addresses[:3], tmp_path / address, joining=is_joining, on_failure=failures.append)
        member = members[address] = Member(keys, queue.SimpleQueue())
        keys.on_message = lambda peer, data, member=member: member.messages.put((peer, data))
        keys.start()
    yield members
    for member in members.values():
        member.keys.stop()
    assert failures == []


def test_messages_arrive_in_order_and_a_flood_is_dropped_without_harming_the_group(
    group: dict[str, Member], caplog: pytest.LogCaptureFixture
) -> None:
    a, b, c, non_voting = group
    first, second, _, third = group.values()
    until(lambda: first.keys.linked() == {b, c, non_voting} and a in second.keys.linked() & third.keys.linked())
    first.keys.wait_ready(WITHIN_S)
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
