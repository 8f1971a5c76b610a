"""The partitions table, a node's decisions about its grants, and the eviction of absent nodes."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.cluster.node.partitions.absences import ABSENT_S, STALL_S, Absences
from quorate.cluster.node.partitions.node_grants import GIVE_UP_S, HANDOVER_S
from quorate.cluster.node.partitions.partitions_table import NUMBERS_MAX, OPCODE, PartitionsTable, evict_command
from tests.ledger_driver import Refusal
from tests.ownership_world import World


def cluster(names: str, **options: Any) -> World:
    world = World(**options)
    world.start(*names)
    world.settle()
    return world


def test_a_number_without_a_previous_owner_is_clean() -> None:
    world = cluster("abc")
    assert world.counts() == {"a": 2, "b": 2, "c": 2}
    # The first volunteer passes on what it never applied, and the state that it found.
    assert world.clean() == [True] * 6


def test_the_table_is_unused_until_a_node_that_may_own_knows_the_partition_count() -> None:
    world = cluster("ab", count=0)
    world.change("a", count=6, may_own=False)
    assert (world.decide("a"), world.decide("b"), world.table.is_unused) == (None, None, True)
    world.change("b", count=6)
    world.settle()
    assert (world.counts(), world.table.is_unused) == ({"a": 0, "b": 6}, False)
    world.change("b", count=12)
    world.settle()
    assert world.epochs() == [1] * 12


def test_a_handover_waits_for_the_readers_and_is_not_clean_after_its_deadline() -> None:
    world = cluster("a")
    world.start("b")
    world.settle(releases=False)
    assert world.counts() == {"a": 6, "b": 0}
    world.now += HANDOVER_S
    world.settle(releases=False)
    assert [grant.is_clean for grant in world.holdings["b"].grants.values()] == [False] * 3


@pytest.mark.parametrize("is_graceful", [True, False])
def test_a_restart_is_clean_only_after_a_handover(is_graceful: bool) -> None:
    world = cluster("a")
    world.change("a", may_own=not is_graceful)
    world.settle()
    world.start("a")
    world.settle()
    assert (world.counts(), world.epochs(), world.clean()) == ({"a": 6}, [2] * 6, [is_graceful] * 6)


def test_a_grant_that_was_dropped_with_the_lease_comes_back_with_a_new_epoch() -> None:
    world = cluster("a")
    session = world.nodes["a"].session
    world.change("a", session=0)
    world.settle()
    assert world.counts() == {"a": 0}
    world.change("a", session=session)
    world.settle()
    assert (world.counts(), world.epochs(), world.clean()) == ({"a": 6}, [2] * 6, [False] * 6)


def test_an_evicted_node_loses_its_numbers_immediately_and_volunteers_again() -> None:
    world = cluster("ab")
    world.apply(evict_command([world.nodes["a"].session]))
    assert {each.session for each in world.table.state.ownerships} == {world.nodes["b"].session}
    assert world.clean().count(False) == 3
    world.settle()
    assert world.counts() == {"a": 3, "b": 3}


def test_drained_nodes_own_only_if_all_volunteers_are_drained() -> None:
    world = cluster("ab")
    world.change("a", is_drained=True)
    world.settle()
    assert world.counts() == {"a": 0, "b": 6}
    world.change("b", is_drained=True)
    world.settle()
    assert world.counts() == {"a": 3, "b": 3}


def test_a_node_that_alone_cannot_read_from_kafka_gives_up_its_numbers_until_it_can() -> None:
    world = cluster("ab")
    world.change("a", has_trouble=True)
    world.settle()
    assert world.counts() == {"a": 3, "b": 3}
    world.now += GIVE_UP_S
    world.settle()
    assert world.counts() == {"a": 0, "b": 6}
    world.change("a", has_trouble=False)
    world.settle()
    assert world.counts() == {"a": 3, "b": 3}


def test_nothing_moves_when_kafka_fails_and_recovers_for_every_node() -> None:
    world = cluster("abc")
    epochs = world.epochs()
    for has_trouble in (True, False):
        for name in "abc":
            world.now += GIVE_UP_S / 4
            world.change(name, has_trouble=has_trouble)
            world.settle()
        world.now += 100 * GIVE_UP_S
        world.settle()
    assert world.epochs() == epochs


def test_a_snapshot_restores_a_handover_in_progress() -> None:
    world, loaded = cluster("a"), PartitionsTable()
    world.start("b")
    world.settle(releases=False)
    loaded.load(list(world.table.freeze()), 1)
    assert loaded.state == world.table.state
    loaded.load([], 0)
    assert loaded.is_unused


@pytest.mark.parametrize(
    "fields",
    [
        [],
        ["evict", ["a"]],
        ["report", 2, [True], [], 6, True],
        ["report", 2, None, [[-1, 1, True]], 6, True],
        ["report", 2, None, [[0, 1, True], "x"], 12, True],
        ["report", 2, None, [], NUMBERS_MAX + 1, True],
    ],
)
def test_a_malformed_command_is_refused_and_changes_nothing(fields: list[Any]) -> None:
    world = cluster("a")
    before = world.table.state
    with pytest.raises(Refusal):
        world.apply([OPCODE, *fields])
    assert world.table.state == before


def test_a_node_is_evicted_after_two_consecutive_refusals_or_a_long_absence() -> None:
    absences = Absences()
    assert absences.overdue([1, 2, 3], [1, 2], 0.0) == set()
    assert absences.overdue([1, 2], [1], ABSENT_S / 2) == {1}
    assert absences.overdue([2, 3], [], ABSENT_S) == {2}


def test_time_in_which_the_observer_was_stalled_does_not_count_as_absence() -> None:
    absences = Absences()
    absences.overdue([1], [], 0.0)
    assert absences.overdue([1], [], STALL_S + ABSENT_S) == set()
