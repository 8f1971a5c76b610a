"""Simulated tests of fixes to pysyncobj that no invariant covers, such as message rates and bounded steps."""

from __future__ import annotations

import os
from dataclasses import replace
from itertools import pairwise
from typing import Any

import pysyncobj.syncobj
import pytest

from quorate.consensus.operations import barrier
from quorate.consensus.raft.peers import INVITED_S
from tests.simulation.checkers.calls import CallOutcome
from tests.simulation.directed import (
    Scenario,
    behind_the_log,
    commit_a_long_log,
    copy_the_start_of_the_log,
    fill_the_log,
    plan_of,
)
from tests.simulation.machines.node import SimNode
from tests.simulation.runs.cluster import Cluster
from tests.simulation.runs.faults import Fault, Kind, draw_plan
from tests.simulation.runs.run import run_plan

STEP_ENTRIES_MAX = 600  # some milliseconds of work


class _Forbidden:
    def __init__(self, what: str) -> None:
        self._what = what

    def __getattr__(self, name: str) -> Any:
        raise AssertionError(f"{self._what}.{name} was asked for")


def test_nothing_is_pickled_and_nothing_forks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pysyncobj.syncobj, "pickle", _Forbidden("pickle"))
    monkeypatch.setattr(os, "fork", _Forbidden("os.fork"))
    for seed in (1, 5):
        plan = replace(draw_plan(seed), interval=False)
        result = run_plan(plan)
        assert result.clean, f"seed {seed}: {result.why}"


def test_pysyncobj_utility_commands_are_disabled() -> None:
    cluster = Cluster(plan_of("A1"))
    Scenario(cluster)
    for node in cluster.nodes.values():
        assert node.replica.raft.library.node._SyncObj__transport._onUtilityMessageCallbacks == {}


def test_a_follower_that_waits_for_a_snapshot_is_not_flooded() -> None:
    """E3: unmodified pysyncobj sends 22,692 messages per second while it cannot read a snapshot."""
    # Given a node that needs a snapshot, and a leader that has none to give
    cluster = Cluster(plan_of("A6"))
    scenario = Scenario(cluster)
    leader, behind = behind_the_log(scenario)
    leader.replica.raft.snapshots.newest_file = lambda: None  # type: ignore[method-assign]
    # When they reach one another for ten seconds
    scenario.reconnect(behind, scenario.others(behind))
    sent_before = cluster.network.messages
    scenario.advance(10.0)
    # Then they exchange only heartbeats
    assert (cluster.network.messages - sent_before) / 10 < 200


def test_a_long_backlog_is_applied_in_bounded_steps() -> None:
    """D5: unmodified pysyncobj applies the whole backlog in one tick, and sends no heartbeats meanwhile."""
    # Given a log of 1,500 entries without a snapshot
    cluster = Cluster(plan_of("A7"))
    scenario = Scenario(cluster)
    leader = scenario.leader()
    for _ in range(30):
        fill_the_log(leader, 50)
        scenario.advance(0.1)
    # When a node restarts and learns that all of it is committed
    restarted = scenario.others(leader)[0]
    restarted.crash(power=False)
    applied, stepped = [1], cluster.checkers.stepped

    def watch(node: SimNode) -> None:
        stepped(node)
        if node is restarted:
            applied.append(node.replica.raft.library.last_applied)

    cluster.checkers.stepped = watch  # type: ignore[method-assign]
    restarted.start()
    scenario.until(lambda: applied[-1] > 1500, within_s=5.0)
    # Then no step applies more than the limit
    assert max(later - earlier for earlier, later in pairwise(applied)) <= STEP_ENTRIES_MAX


def test_concurrent_entries_are_batched_and_a_single_one_is_sent_immediately() -> None:
    # Given three nodes, and what their leader sends
    cluster = Cluster(plan_of("A1"))
    scenario = Scenario(cluster)
    sent: list[int] = []
    watch = cluster.network.watch

    def count(sender: str, receiver: str, message: dict[str, Any]) -> None:
        watch(sender, receiver, message)
        if message["type"] == "append_entries" and message["entries"]:
            sent.append(len(message["entries"]))

    cluster.network.watch = count  # type: ignore[method-assign]
    # When each makes a non-urgent call every millisecond
    asked = [
        cluster.workload.call(node, "barrier", barrier(), 5.0)
        for _ in range(200)
        for node in cluster.nodes.values()
        if scenario.advance(0.0003) is None
    ]
    scenario.committed(asked)
    # Then entries are batched
    assert sum(sent) / len(sent) > 2
    # And a single entry is sent without waiting for others
    scenario.advance(0.1)
    began_s = cluster.timeline.now_s
    lone = cluster.workload.call(scenario.others(scenario.leader())[0], "barrier", barrier(), 5.0)
    scenario.until(lambda: lone.outcome is CallOutcome.COMMITTED, within_s=1.0, step_s=0.0005)
    assert cluster.timeline.now_s - began_s < 0.008


def test_a_snapshot_that_a_plan_asks_for_is_taken() -> None:
    # Given a plan that asks the first node for one, long before the log is long enough
    asked = Fault(at_s=4.0, lasts_s=1.0, kind=Kind.SNAPSHOT, node=0, other=0, amount=0.5, choice=False)
    cluster = Cluster(replace(plan_of("A7"), faults=(asked,), clients=2))
    # When it runs
    cluster.run(run_s=8.0)
    # Then that node has one, and no other
    taken = {
        name: any(file.startswith("snapshot-0") for file in node.disk.names()) for name, node in cluster.nodes.items()
    }
    assert taken == {name: name == cluster.founders[0] for name in cluster.nodes}


def test_a_joining_node_that_knows_only_a_follower_finds_the_leader() -> None:
    cluster = Cluster(plan_of("A7"))
    scenario = Scenario(cluster)
    leader = scenario.leader()
    scenario.committed(scenario.notes(leader, 3))
    contact = scenario.others(leader)[0]
    # When
    joiner = cluster.nodes["n9:7000"] = SimNode(cluster, "n9:7000", (contact.name,), joining=True)
    joiner.start()
    # Then it has the ledger, though nobody made it a member
    scenario.until(lambda: joiner.replica.raft.library.last_applied >= 4, within_s=5.0)
    assert joiner.name not in cluster.group()


def test_a_former_voter_that_copies_the_log_finds_a_leader_that_was_no_voter_in_its_time() -> None:
    # Given a long stretch of the log in which the node is a voter and the present leader is not
    scenario = Scenario(Cluster(plan_of("A7")))
    contact = scenario.leader()
    former, leader = scenario.others(contact)
    scenario.change_group(contact, former)
    commit_a_long_log(scenario, contact)
    scenario.change_group(contact, former, leader)
    scenario.change_group(contact, leader)
    former.wipe()
    scenario.advance(INVITED_S + 1.0)  # no node dials it any more
    scenario.campaign(leader)
    # When it joins again with an empty disk, and loses its link within that stretch
    former.peers, former.joining = (contact.name,), True
    copy_the_start_of_the_log(scenario, leader, former)
    scenario.reconnect(leader, [former])
    # Then
    scenario.committed(scenario.notes(former, 1))


def test_a_non_voting_node_reports_no_leader_while_it_hears_none() -> None:
    cluster = Cluster(plan_of("A7"))
    scenario = Scenario(cluster)
    leader = scenario.leader()
    joiner = cluster.add_spare()
    joiner.start()
    scenario.until(lambda: joiner.replica.raft.library.leader() == leader.name, within_s=5.0)
    # When
    scenario.cut(joiner, scenario.others(joiner))
    # Then
    scenario.until(lambda: joiner.replica.raft.library.leader() is None, within_s=5.0)
