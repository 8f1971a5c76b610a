"""How the cluster is, from what its nodes say, and as `quorate status` without a key says it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from quorate.cluster.cli.main import app
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.monitoring.health import health
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.views import NodeView, PeerView, ProblemView


def node(name: str, *others: str, leads: bool = False, ready: bool = True, **counters: int) -> NodeView:
    return NodeView(
        name=name,
        peer=f"{name}:1",
        api=f"{name}:2",
        pid=1,
        version="1",
        ready=ready,
        leader="a:1",
        is_leader=leads,
        term=1,
        session=1,
        executed=0,
        high_water=1,
        state_hash="",
        kafka="k:1",
        handlers=("mail",),
        peers=tuple(PeerView(name=other, peer=f"{other}:1", api="", connected=True) for other in others),
        counters=counters,
    )


def test_a_cluster_without_workers_or_handlers_says_so() -> None:
    assert health([replace(node("a", leads=True), handlers=())]).sentences[1].startswith("no worker is connected")


def test_a_cluster_is_well_when_all_are_ready_one_leads_and_no_key_is_in_doubt() -> None:
    found = health([node("a", "b", leads=True), node("b", "a")])
    assert found.is_well
    assert found.sentences == ("2 of 2 nodes are ready; the leader is a",)


@pytest.mark.parametrize("is_wrong", [True, False])
def test_a_problem_is_listed_once_with_the_nodes_that_report_it(is_wrong: bool) -> None:
    problem = ProblemView(about="Kafka", action="write", reason="X", sentence="cannot write", is_wrong=is_wrong)
    found = health([replace(one, problems=(problem,)) for one in (node("a", "b", leads=True), node("b", "a"))])
    assert found.sentences[1:] == ("Kafka: cannot write (reported by a, b)",)
    assert found.is_well is not is_wrong


def test_what_is_not_well_is_said() -> None:
    a, b = node("a", "b", leads=True), node("b", "a")
    assert not health([a]).is_well
    assert health([a]).sentences == ("1 of 2 nodes are ready; the leader is a",)
    assert not health([a, replace(b, ready=False)]).is_well
    assert health([replace(a, is_leader=False), b]).sentences == ("2 of 2 nodes are ready; there is no leader",)
    assert not health([replace(a, is_leader=False), b]).is_well
    assert not health([]).is_well


def test_keys_in_doubt_are_an_alarm_and_what_waits_for_nobody_is_told() -> None:
    found = health([node("a", leads=True, in_doubt=2, dead_open=1, double_effects=3)])
    assert not found.is_well
    assert [sentence.split()[0] for sentence in found.sentences[1:]] == ["2", "1", "3"]
    assert health([node("a", leads=True, dead_open=1, double_effects=3)]).is_well


class MemoryNode:
    def __init__(self) -> None:
        self.counters = {"in_doubt": 0}

    def view(self) -> NodeView:
        return node("a", leads=True, **self.counters)


@pytest.fixture
def shown(monkeypatch: pytest.MonkeyPatch) -> Iterator[MemoryNode]:
    [address] = free_addresses(1)
    made = MemoryNode()
    server = ApiServer(made, address)  # type: ignore[arg-type]
    server.start()
    monkeypatch.setenv("QUORATE_API", address)
    yield made
    server.stop(0)


def test_status_without_a_key_says_it_and_ends_with_1_when_something_wants_a_look(shown: MemoryNode) -> None:
    well = CliRunner().invoke(app, ["status"])
    assert (well.exit_code, well.stdout) == (0, "1 of 1 nodes are ready; the leader is a\n")
    shown.counters["in_doubt"] = 4
    ill = CliRunner().invoke(app, ["status"])
    assert ill.exit_code == 1
    assert "4 tasks are in doubt" in ill.stdout
    told = json.loads(CliRunner().invoke(app, ["status", "--json"]).stdout)
    assert (told["is_well"], told["counts"]["in_doubt"]) == (False, 4)
