"""Tests the three guarantees on real nodes: which tasks run again, which are checked first, and which never rerun."""

from __future__ import annotations

import os
import signal
from functools import partial

import psutil
import pytest

from quorate.cluster.values.task import TaskState
from tests.clusters import Clusters
from tests.waiting import until

pytestmark = pytest.mark.timeout(180)

HANDLERS = ("tests.integration.guarantees.guarded_handlers",)
WITHIN_S = 60.0


class ClusterHarness:
    """A cluster, a client, and the folder in which runs are recorded."""

    def __init__(self, clusters: Clusters, *, nodes: int = 1, workers: int = 1) -> None:
        self.cluster = clusters.start(nodes, HANDLERS, workers=workers)
        self.nodes = self.cluster.nodes
        self.client = self.cluster.client
        self.folder = clusters.folder / "lines"
        self.folder.mkdir()

    def submit(self, handler: str, how: str, *, guarantee: str = "") -> int:
        return self.client.submit(handler, str(self.folder), how, guarantee=guarantee).key

    def lines(self, key: int) -> list[str]:
        path = self.folder / str(key)
        return path.read_text().split() if path.exists() else []

    def ended(self, key: int) -> TaskState:
        self.client.wait([key], WITHIN_S)
        return self.client.status(key).state


@pytest.fixture(scope="module")
def harness(clusters_of_each_layout: Clusters) -> ClusterHarness:
    return ClusterHarness(clusters_of_each_layout)


def test_a_successful_exactly_once_task_runs_once_without_a_check(harness: ClusterHarness) -> None:
    key = harness.submit("once", "")
    assert harness.ended(key) is TaskState.DONE
    assert harness.lines(key) == ["run-1", "effect"]
    assert harness.client.result(key, WITHIN_S) == "attempt 1"


def test_check_when_always_runs_the_check_before_the_first_attempt(harness: ClusterHarness) -> None:
    key = harness.submit("always_asked", "")
    assert harness.ended(key) is TaskState.DONE
    assert harness.lines(key)[-2:] == ["check-False", "run-1"]


@pytest.mark.parametrize("how", ["raises-after", "dies-after"])
def test_a_task_that_failed_after_its_effect_is_checked_and_not_rerun(harness: ClusterHarness, how: str) -> None:
    key = harness.submit("once", how)
    assert harness.ended(key) is TaskState.DONE
    assert harness.lines(key) == ["run-1", "effect", "check-True"]


def test_a_task_that_failed_before_its_effect_is_checked_and_rerun(harness: ClusterHarness) -> None:
    key = harness.submit("once", "raises-before")
    assert harness.ended(key) is TaskState.DONE
    assert harness.lines(key) == ["run-1", "check-False", "run-2", "effect"]


@pytest.mark.parametrize("how", ["raises", "dies"])
def test_an_at_most_once_task_ignores_its_retry_policy(harness: ClusterHarness, how: str) -> None:
    key = harness.submit("at_most_once", how)
    assert harness.ended(key) is TaskState.DEAD
    assert harness.lines(key) == ["run-1"]


def test_a_submit_can_request_a_stronger_guarantee(harness: ClusterHarness) -> None:
    key = harness.submit("at_least_once", "raises-after", guarantee="exactly-once")
    assert harness.ended(key) is TaskState.DONE
    assert harness.lines(key) == ["run-1", "effect", "check-True"]
    plain = harness.submit("at_least_once", "raises-after")
    assert harness.ended(plain) is TaskState.DONE
    assert harness.lines(plain) == ["run-1", "effect", "run-2", "effect"]


def runner(harness: ClusterHarness, key: int) -> psutil.Process | None:
    """Return the worker process in which the task hangs, if any."""
    pids = [line.removeprefix("pid-") for line in harness.lines(key) if line.startswith("pid-")]
    return psutil.Process(int(pids[0])) if pids else None


def test_after_a_node_is_killed_exactly_once_tasks_are_checked_and_at_most_once_tasks_do_not_rerun(
    clusters: Clusters,
) -> None:
    harness = ClusterHarness(clusters, nodes=3, workers=3)
    # Given: tasks that hang after their effect, and leave a worker free on the nodes that survive
    once = [harness.submit("once", "hangs-after") for _ in range(2)]
    most = [harness.submit("at_most_once", "hangs") for _ in range(2)]
    until(lambda: any(map(partial(runner, harness), once)), "one hangs")
    found = [process for process in map(partial(runner, harness), once) if process is not None]
    parents = {parent.pid for parent in found[0].parents()}
    (victim,) = [node["pid"] for node in harness.nodes if node["pid"] in parents]
    # When
    os.kill(victim, signal.SIGKILL)
    # Then another node completes the task without running it again
    key = next(key for key in once if f"pid-{found[0].pid}" in harness.lines(key))
    assert harness.ended(key) is TaskState.DONE
    assert [line for line in harness.lines(key) if "pid" not in line] == ["run-1", "effect", "check-True"]
    for each in most:
        assert harness.lines(each).count("run-1") <= 1
