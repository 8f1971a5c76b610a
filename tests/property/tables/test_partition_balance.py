"""Partition ownership under arbitrary histories: one owner per epoch, few moves, and convergence."""

from __future__ import annotations

from collections import Counter
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.node.partitions.balance import SPREAD, balanced
from quorate.cluster.node.partitions.partitions_table import evict_command
from tests.ownership_world import World

NAMES = "abcd"
ACTIONS = ["decide"] * 4 + ["deliver"] * 4 + ["repeat", "stall", "restart", "evict", "drain", "withdraw", "lapse"]


def is_even(owners: list[int], sessions: set[int]) -> bool:
    counts = [Counter(owners)[session] for session in sessions]
    return set(owners) <= sessions and max(counts) - min(counts) <= 1


@given(st.lists(st.integers(0, 9), max_size=30), st.sets(st.integers(1, 9), min_size=1))
def test_any_assignment_becomes_even_and_then_stays_as_it_is(owners: list[int], sessions: set[int]) -> None:
    planned = balanced(owners, sessions)
    assert is_even(planned, sessions)
    assert is_even(planned[:SPREAD], sessions)
    assert balanced(planned, sessions) == planned


@given(st.sampled_from([6, 12, 24, 96]), st.lists(st.integers(1, 9), max_size=30))
def test_only_the_share_of_a_node_that_joins_or_leaves_moves(count: int, changes: list[int]) -> None:
    sessions, owners = {10}, [10] * count
    for session in changes:
        sessions ^= {session}
        planned = balanced(owners, sessions)
        others = [
            (old, new) for old, new in zip(owners, planned, strict=True) if old != new and session not in (old, new)
        ]
        assert others == []
        owners = planned


@given(st.lists(st.tuples(st.sampled_from(ACTIONS), st.sampled_from(NAMES), st.integers(0, 99)), max_size=150))
def test_an_epoch_has_one_owner_and_ownership_converges(history: list[tuple[str, str, int]]) -> None:
    world = World()
    world.start(*NAMES)
    world.settle()
    sent: list[list[Any]] = []
    holders: dict[tuple[int, int], int] = {}
    ended: set[tuple[int, int]] = set()
    for action, name, choice in history:
        node, before = world.nodes[name], world.holdings[name].grants
        match action:
            case "decide" | "stall":
                world.now += action == "stall" and choice / 10
                sent += filter(None, [world.decide(name, releases=action == "decide")])
            case "deliver" | "repeat" if sent:
                index = choice % len(sent)
                world.apply(sent.pop(index) if action == "deliver" else sent[index])
            case "restart":
                world.start(name)
            case "evict":
                world.apply(evict_command([node.session]))
            case "drain":
                world.change(name, is_drained=not node.is_drained)
            case "withdraw":
                world.change(name, may_own=not node.may_own)
            case "lapse":
                world.change(name, session=0)
                world.decide(name)
                world.nodes[name] = node
        held = {(number, grant.epoch) for number, grant in world.holdings[name].grants.items()}
        assert not held & ended
        ended |= {(number, grant.epoch) for number, grant in before.items()} - held
        assert all(holders.setdefault(each, node.session) == node.session for each in held)
        for number, each in enumerate(world.table.state.ownerships):
            if each.is_clean and each.session:  # then the previous owner has stopped reading
                previous = [one.grants[number].epoch for one in world.holdings.values() if number in one.grants]
                assert each.epoch - 1 not in previous
    for name in NAMES:
        world.change(name, is_drained=False, may_own=True)
    world.settle()
    grants = [each.grants for each in world.holdings.values()]
    assert sorted(number for each in grants for number in each) == list(range(6))
    assert sorted(map(len, grants)) == [1, 1, 2, 2]
    assert not any(grant.is_leaving for each in grants for grant in each.values())
