"""A membership change is refused unless a quorum of the resulting voters is ready."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorate.consensus import operations
from tests.simulation.checkers.calls import CallOutcome, CallRecord
from tests.simulation.directed import CALL_S, Scenario, commit_a_long_log, plan_of
from tests.simulation.machines.node import SimNode
from tests.simulation.runs.cluster import Cluster


@pytest.fixture
def scenario() -> Scenario:
    return Scenario(Cluster(plan_of("A7")))


def toggle(scenario: Scenario, asked: SimNode, node: str) -> CallRecord:
    """Add or remove `node` after a barrier, as `KeyService` does, and return the finished call."""
    workload, group = scenario.cluster.workload, scenario.cluster.group()
    scenario.committed([workload.probe(asked)])
    record = workload.call(asked, "change group", operations.change_group(group, {*group} ^ {node}), CALL_S)
    scenario.until(lambda: record.outcome is not CallOutcome.OPEN, within_s=2 * CALL_S)
    return record


@pytest.mark.parametrize("fail", [SimNode.pause, lambda node: node.crash(power=False)], ids=["silent", "dead"])
@pytest.mark.parametrize(("asked", "removed"), [(0, 0), (0, 1), (1, 0), (1, 1)])
def test_only_the_failed_one_of_three_voters_can_be_removed(
    scenario: Scenario, fail: Callable[[SimNode], None], asked: int, removed: int
) -> None:
    leader = scenario.leader()
    *healthy, failed = leader, *scenario.others(leader)
    fail(failed)

    refused = toggle(scenario, healthy[asked], healthy[removed].name)

    assert refused.outcome is CallOutcome.REFUSED
    assert f"still catching up: {failed.name}." in refused.why
    assert scenario.leader() is leader
    assert toggle(scenario, healthy[asked], failed.name).outcome is CallOutcome.COMMITTED


def test_a_voter_with_an_empty_disk_counts_once_it_has_caught_up(scenario: Scenario) -> None:
    leader = scenario.leader()
    healthy, empty = scenario.others(leader)
    commit_a_long_log(scenario, leader)
    empty.wipe()
    scenario.cluster.network.path(leader.name, empty.name).delay_s = (1.5, 1.5)
    empty.start()
    scenario.until(lambda: empty.name in leader.replica.raft.library.connected(), within_s=10.0)

    assert toggle(scenario, leader, healthy.name).outcome is CallOutcome.REFUSED
    assert empty.replica.raft.log.must_catch_up

    scenario.cluster.network.clear_faults()
    scenario.committed(scenario.notes(empty, 1))
    assert len(scenario.cluster.group()) == 3
    assert toggle(scenario, leader, healthy.name).outcome is CallOutcome.COMMITTED


def test_a_silent_node_is_not_promoted_but_a_running_one_replaces_a_dead_voter(scenario: Scenario) -> None:
    follower, dead = scenario.others(scenario.leader())
    spare = scenario.cluster.add_spare()
    assert spare is not None
    spare.start()
    scenario.committed(scenario.notes(spare, 1))
    dead.crash(power=False)
    spare.pause()

    refused = toggle(scenario, follower, spare.name)

    assert refused.outcome is CallOutcome.REFUSED
    assert "--join" in refused.why
    spare.resume()
    assert toggle(scenario, follower, spare.name).outcome is CallOutcome.COMMITTED
    assert toggle(scenario, follower, dead.name).outcome is CallOutcome.COMMITTED
