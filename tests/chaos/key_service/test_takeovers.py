"""Scripted faults on a real `KeyService` group that random plans rarely produce.

They are a claim holder that outsleeps its lease, a deposed leader that does not know it, and a lost disk.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorate.cluster.chaos.injection.proxy import Rule
from tests.chaos.key_service.key_group import KeyGroup
from tests.chaos.linearizability.blocks import check_blocks
from tests.chaos.linearizability.key_history import check_keys

pytestmark = pytest.mark.slow

TAKEOVER_S = 20.0


@pytest.fixture
def group(tmp_path: Path) -> Iterator[KeyGroup]:
    """Yield three nodes with a leader. After the test, check the history of their calls."""
    with KeyGroup(tmp_path, 3, seed=0) as group:
        group.probe_all(20.0)
        yield group
        for node in group.nodes:
            node.resume()
        group.proxy.heal()
        group.probe_all(20.0)
        assert group.hashes_agree(20.0)
        assert group.unexpected_exits() == []
        calls = group.calls()
    assert check_keys(calls).faults == ()
    assert check_blocks(calls) == []


def claim(group: KeyGroup, node_index: int, key: int, after: int = 0) -> list[Any]:
    [answer] = group.call(node_index, "claim", {"pairs": [[key, after]]})
    return list(answer)


def claim_until(group: KeyGroup, node_index: int, key: int, kind: str) -> list[Any]:
    """Repeat the claim while the key is held, as a node does."""
    deadline = time.monotonic() + TAKEOVER_S
    while (answer := claim(group, node_index, key))[0] == "held":
        assert time.monotonic() < deadline, f"still held after {TAKEOVER_S:g} s: {answer}"
    assert answer[0] == kind
    return answer


def mark(group: KeyGroup, node_index: int, key: int, attempt: int) -> str:
    [answer] = group.call(node_index, "execute", {"pairs": [[key, attempt]]})
    return str(answer)


def test_a_holder_that_outsleeps_its_lease_is_taken_over(group: KeyGroup) -> None:
    # Given a node that holds two keys and is paused
    sleeper = ((group.leader() or 0) + 1) % 3
    taker = (sleeper + 1) % 3
    lost, kept = group.call(taker, "reserve", {"count": 2})[0], group.call(taker, "reserve", {"count": 1})[0]
    for key in (lost, kept):
        assert claim(group, sleeper, key)[:2] == ["go", 1]
        assert claim(group, taker, key)[0] == "held"
    group.nodes[sleeper].pause()

    # When its session is closed and another node claims one of them
    assert claim_until(group, taker, lost, "recover")[1] == 2
    group.nodes[sleeper].resume()

    # Then the sleeper's mark of that key is overtaken, its other mark is late but valid, and the taker's is new
    assert mark(group, sleeper, lost, 1) == "overtaken"
    assert mark(group, sleeper, kept, 1) == "late"
    assert mark(group, taker, lost, 2) == "new"
    assert claim(group, taker, kept)[0] == "executed"


def test_an_isolated_leader_serves_no_stale_reads(group: KeyGroup) -> None:
    # Given a leader cut off from the others, and a key marked among them
    old = group.await_leader()
    other = (old + 1) % 3
    [key, _] = group.call(old, "reserve", {"count": 1})
    group.proxy.cut([group.addresses[old]], [each for each in group.addresses if each != group.addresses[old]])
    assert group.call(other, "execute", {"keys": [key]}) == ["new"]

    # When the old leader is asked
    read = group.call_expecting_error(old, "is_executed", {"keys": [key]}, 1.5)
    again = group.call_expecting_error(old, "execute", {"keys": [key]}, 1.5)

    # Then it cannot answer until the network is healed
    assert {read[0], again[0]} <= {"NoQuorum", "OutcomeUnknown"}
    group.proxy.heal()
    assert group.call(old, "is_executed", {"keys": [key]}) == [True]
    assert group.call(old, "execute", {"keys": [key]}) == ["already"]


@pytest.mark.parametrize("heard", [True, False], ids=["it is not heard", "it hears nothing"])
def test_a_one_way_cut_of_the_leader_costs_no_more_than_an_election(group: KeyGroup, heard: bool) -> None:
    # Given a leader whose network is broken in one direction
    old = group.await_leader()
    others = [node_index for node_index in range(3) if node_index != old]
    pairs = [(group.addresses[old], group.addresses[node_index]) for node_index in others]
    group.proxy.set_rules({pair if heard else pair[::-1]: Rule(cut=True) for pair in pairs})

    # When the others are asked
    blocks = [group.call(node_index, "reserve", {"count": 3}, 5.0) for node_index in others]

    # Then they elect another leader
    assert len({tuple(block) for block in blocks}) == 2
    assert group.await_leader(other_than=old) in others


def test_a_lost_disk_does_not_lose_a_committed_mark(group: KeyGroup) -> None:
    # Given a mark that only two nodes hold
    first = group.await_leader()
    second, without = (first + 1) % 3, (first + 2) % 3
    [key, _] = group.call(first, "reserve", {"count": 1})
    group.proxy.cut([group.addresses[without]], [group.addresses[first], group.addresses[second]])
    assert group.call(first, "execute", {"keys": [key]}) == ["new"]

    # When one of the two is down and the other comes back with an empty disk
    for node_index in (first, second):
        group.nodes[node_index].kill()
        group.proxy.reset(
            group.addresses[node_index], group.addresses[without]
        )  # drop the mark if it is still in flight
    group.nodes[second].lose_disk()
    group.nodes[second].start()
    group.proxy.heal()

    # Then it forms no quorum with the node that lacks the mark, and the mark survives on the node that is down
    group.call_expecting_error(without, "is_executed", {"keys": [key]}, 3.0)
    group.nodes[first].start()
    for node_index in (without, first):
        assert group.call(node_index, "is_executed", {"keys": [key]}) == [True]
