"""Every node reports the same status for retrying, running and in-doubt tasks. Also tests `doctor` and `top`."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate.cluster.cli.main import app
from quorate.cluster.values.task import TaskState, TaskStatus
from tests.clusters import Clusters
from tests.integration.failed_tasks.ledger_member import ledger_member

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.guarantees.result_handlers",)
WITHIN_S = 60.0


class ClusterHarness:
    """Two nodes, with one client for both and one client for each."""

    def __init__(self, clusters: Clusters) -> None:
        self.cluster = clusters.start(2, HANDLERS)
        self.nodes = self.cluster.nodes
        self.clients = [self.cluster.connect(node["api"], timeout_s=WITHIN_S) for node in self.nodes]
        self.client = self.cluster.client

    def all_say(self, key: int, is_so: Callable[[TaskStatus], bool]) -> TaskStatus:
        """Wait until the status from every node satisfies `is_so`, and return the first node's."""
        deadline = time.monotonic() + WITHIN_S
        while not all(map(is_so, told := [client.status(key) for client in self.clients])):
            assert time.monotonic() < deadline, told
            time.sleep(0.05)
        return told[0]


@pytest.fixture(scope="module")
def harness(module_clusters: Clusters) -> ClusterHarness:
    return ClusterHarness(module_clusters)


def test_a_task_whose_attempt_failed_is_retrying(harness: ClusterHarness, tmp_path: Path) -> None:
    key = harness.client.submit("later", str(tmp_path)).key
    told = harness.all_say(key, lambda one: one.state is TaskState.RETRYING)
    assert (told.attempt, told.session, told.node) == (1, 0, None)


def test_the_status_of_a_claimed_task_names_its_node_and_session(harness: ClusterHarness, tmp_path: Path) -> None:
    key = harness.client.submit("holds", str(tmp_path)).key
    told = harness.all_say(key, lambda one: one.state is TaskState.RUNNING and one.attempt == 1)
    sessions = {view.name: view.session for view in harness.client.nodes()}
    assert told.node is not None
    assert told.session == sessions[told.node]
    (tmp_path / "well").touch()
    harness.client.wait([key], WITHIN_S)
    assert harness.client.status(key) == TaskStatus(key=key, state=TaskState.DONE)


def test_the_status_of_a_task_in_doubt_has_its_reason_and_session(harness: ClusterHarness, tmp_path: Path) -> None:
    with ledger_member(harness.client, tmp_path) as member:
        # Given
        doubted, held = member.reserve(2)
        member.claim([(doubted, 0), (held, 0)])
        member.doubt([doubted], "the bank is away")
        session = member.session
        # Then
        told = harness.all_say(doubted, lambda one: one.state is TaskState.IN_DOUBT)
        assert (told.error, told.attempt, told.session) == ("the bank is away", 1, session)
        (why,) = harness.client.explain(doubted).whys
        assert (why.code, "(the bank is away)" in why.sentence) == ("in-doubt", True)
        told = harness.all_say(held, lambda one: one.state is TaskState.RUNNING)
        assert (told.attempt, told.session) == (1, session)
        assert told.node, "the address of a session that no node of ours has"
    # And after that session has closed, while no node has taken over the claim
    told = harness.all_say(held, lambda one: one.state is TaskState.WAITING)
    assert (told.attempt, told.session) == (1, session)
    assert [why.code for why in harness.client.explain(held).whys] == ["taken-over-soon"]


def test_doctor_reports_no_problems_for_a_healthy_cluster(harness: ClusterHarness) -> None:
    apis = ",".join(node["api"] for node in harness.nodes)
    ended = CliRunner().invoke(app, ["doctor", "--api", apis, "--json"])
    told = json.loads(ended.stdout)
    assert (ended.exit_code, [one for one in told["findings"] if one["is_wrong"]]) == (0, [])
    assert {one["node"] for one in told["machines"]} == {node["name"] for node in harness.nodes}


def test_top_shows_every_node_in_each_refresh(harness: ClusterHarness) -> None:
    apis = ",".join(node["api"] for node in harness.nodes)
    options = ["--every", "0.2", "--count", "2"]
    looks = CliRunner().invoke(app, ["top", "--api", apis, "--json", *options]).stdout.splitlines()
    names = {node["name"] for node in harness.nodes}
    assert [{node["name"] for node in json.loads(look)["nodes"]} for look in looks] == [names, names]
    shown = CliRunner().invoke(app, ["top", "--api", apis, *options])
    assert (shown.exit_code, "2 of 2 nodes are ready" in shown.stdout) == (0, True)
