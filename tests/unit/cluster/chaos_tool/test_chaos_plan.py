"""The plan of `quorate chaos` is one for each seed, has all kinds when there is time, and never two faults at once."""

from __future__ import annotations

import itertools

import pytest
from typer.testing import CliRunner

from quorate.cluster.chaos.injection.kinds import KINDS
from quorate.cluster.chaos.injection.plan import Maintenance, Target, plan_faults
from quorate.cluster.chaos.run import RunConfig
from quorate.cluster.cli.main import app


def test_the_same_seed_is_the_same_plan_and_another_is_another() -> None:
    one, same, other = (plan_faults(KINDS, seed=seed, length_s=120, nodes=3) for seed in (7, 7, 8))
    assert one == same
    assert one != other


@pytest.mark.parametrize("seed", range(20))
def test_faults_follow_one_another_within_the_length_and_a_long_plan_has_all_kinds(seed: int) -> None:
    plan = plan_faults(KINDS, seed=seed, length_s=1200, nodes=5)
    assert all(before.at_s + before.lasts_s < after.at_s for before, after in itertools.pairwise(plan))
    assert plan[-1].at_s + plan[-1].lasts_s <= 1200
    assert {one.kind for one in plan} == {kind.name for kind in KINDS}
    hit = {
        Target.NODE: 1,
        Target.LEADER: 1,
        Target.MAJORITY: 3,
        Target.ALL_NODES: 5,
        Target.BROKER: 0,
        Target.RELAY: 0,
        Target.NEW_NODE: 0,
        Target.REMOTE_WORKER: 0,
        Target.HOST: 0,
    }
    sizes = {kind.name: hit[kind.target] for kind in KINDS}
    assert all(len(one.places) == sizes[one.kind] for one in plan)


@pytest.mark.parametrize("seed", range(20))
def test_the_shortest_run_has_a_fault(seed: int) -> None:
    assert plan_faults(KINDS, seed=seed, length_s=6, nodes=1)


def test_an_operator_works_during_all_faults_but_those_that_lose_a_ledger_or_time_a_node() -> None:
    plan = plan_faults(KINDS, seed=7, length_s=86_400, nodes=3)
    changed, rolled = ({one.kind for one in plan if one.maintenance is each} for each in Maintenance)
    assert {kind.name for kind in KINDS} - changed == {
        "wipe the disk of a node",
        "rot the disk of a node",
        "suspend a client",
        "silence a machine",
        "silence the machine of the leader",
        "start a stray node",
        "set a quota on the broker",
    }
    assert {"cut all nodes apart", "kill the broker"} <= rolled
    assert not {"kill a node", "pause a node"} & rolled


def test_the_only_member_is_not_removed() -> None:
    assert Maintenance.MEMBERS not in {one.maintenance for one in plan_faults(KINDS, seed=7, length_s=3_600, nodes=1)}


def test_the_command_prints_the_plan_and_runs_nothing() -> None:
    ended = CliRunner().invoke(app, ["chaos", "--plan", "--seed", "7", "--minutes", "1"])
    assert ended.exit_code == 0, ended.output
    assert ended.stdout.startswith("seed 7\n")
    assert len(ended.stdout.splitlines()) == 1 + len(plan_faults(KINDS, seed=7, length_s=60, nodes=3))


def test_of_several_brokers_one_fails_over() -> None:
    one, three = (
        CliRunner().invoke(app, ["chaos", "--plan", "--seed", "7", "--minutes", "10", "--brokers", count]).stdout
        for count in ("1", "3")
    )
    assert ("fail over a broker" in one, "fail over a broker" in three) == (False, True)


def test_a_run_can_have_some_faults_only() -> None:
    order = RunConfig(seed=7, length_s=600, only=("pause", "the disk of a node"))
    kinds = {one.kind for one in order.plan()}
    assert {"pause the leader", "rot the disk of a node"} <= kinds
    assert all("pause" in kind or "disk" in kind for kind in kinds)
    command = ["chaos", "--plan", *order.command()[2:]]
    assert CliRunner().invoke(app, command).stdout.count("\n") == 1 + len(order.plan())


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["--task", "mail"], "--task needs --handlers"),
        (["--keep", "."], "is not empty: give a new directory"),
        (["--brokers", "2"], "give 1, or at least 3"),
        (["--faults", "pause,meteor"], "no fault has 'meteor' in its name; available faults: kill a node, "),
    ],
)
def test_a_wrong_request_ends_with_2_and_one_sentence(arguments: list[str], said: str) -> None:
    ended = CliRunner().invoke(app, ["chaos", *arguments])
    assert ended.exit_code == 2, ended.output
    assert said in ended.stderr
