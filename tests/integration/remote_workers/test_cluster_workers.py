"""Workers of a real cluster, with and without sessions: their tasks have the guarantees of all others."""

from __future__ import annotations

import re
import urllib.request
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from quorate.cluster.node.handlers.absent_handlers import FILE_NAME
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import TaskState
from tests.clusters import WORKERS_TOKEN, Cluster, Clusters
from tests.waiting import until

pytestmark = pytest.mark.timeout(120)

HANDLERS = ["tests.integration.guarantees.guarded_handlers"]
WITHIN_S = 60.0


class ClusterHarness:
    """A node that lacks the handlers under test, and the remote workers that provide them."""

    def __init__(self, clusters: Clusters, start_worker: Callable[..., Any]) -> None:
        self.cluster = clusters.plan(1, HANDLERS, name=start_worker.__name__, handlers_on="workers", web=True)
        self.cluster.up()
        self.start_worker = partial(start_worker, self.cluster, "node1")
        self.start_worker()
        self.cluster.until_worker_of("node1")
        self.client, self._web = self.cluster.client, self.cluster.nodes[0]["web"]
        self.folder = self.cluster.directory / "lines"
        self.folder.mkdir()

    def submit(self, handler: str, how: str) -> int:
        return self.client.submit(handler, str(self.folder), how).key

    def work_left_s(self) -> float | None:
        """Return the metric that KEDA reads, or None if it is absent."""
        with urllib.request.urlopen(f"{self._web}/metrics", timeout=WITHIN_S) as answer:
            found = re.findall(r"^quorate_queue_work_left_seconds\S* (\S+)$", answer.read().decode(), re.MULTILINE)
        return sum(map(float, found)) if found else None

    def lines(self, key: int) -> list[str]:
        path = self.folder / str(key)
        return path.read_text().split() if path.exists() else []

    def ended(self, key: int) -> TaskState:
        self.client.wait([key], WITHIN_S)
        return self.client.status(key).state


@pytest.fixture(scope="module", params=[Cluster.start_worker, Cluster.start_remote_worker])
def start_worker(request: pytest.FixtureRequest) -> Callable[..., Any]:
    return request.param


@pytest.fixture(scope="module")
def harness(module_clusters: Clusters, start_worker: Callable[..., Any]) -> ClusterHarness:
    return ClusterHarness(module_clusters, start_worker)


def test_a_task_runs_in_a_remote_worker_and_its_result_comes_back(harness: ClusterHarness) -> None:
    key = harness.submit("once", "")
    assert harness.ended(key) is TaskState.DONE
    assert harness.lines(key) == ["run-1", "effect"]
    assert harness.client.result(key, WITHIN_S) == "attempt 1"


def test_checks_run_in_the_remote_worker(harness: ClusterHarness) -> None:
    lost = harness.submit("once", "dies-after")
    failed = harness.submit("once", "raises-before")
    assert harness.ended(lost) is TaskState.DONE
    assert harness.lines(lost) == ["run-1", "effect", "check-True"]
    assert harness.ended(failed) is TaskState.DONE
    assert harness.lines(failed) == ["run-1", "check-False", "run-2", "effect"]


def test_an_at_most_once_task_never_runs_again(harness: ClusterHarness) -> None:
    key = harness.submit("at_most_once", "dies")
    assert harness.ended(key) is TaskState.DEAD
    assert harness.lines(key) == ["run-1"]


def test_a_worker_with_a_wrong_token_exits_with_the_reason(harness: ClusterHarness) -> None:
    wrong = "some other token of some length"
    assert harness.cluster.start_worker("node1", QUORATE_WORKERS_TOKEN=wrong).wait(WITHIN_S) == 2
    said = (harness.cluster.directory / "worker.log").read_text()
    assert "the worker's token is missing or wrong" in said
    assert wrong not in said
    assert WORKERS_TOKEN not in said


def test_a_task_that_reaches_its_worker_too_late_has_expired(harness: ClusterHarness) -> None:
    handle = harness.client.submit("once", str(harness.folder), "", expires_s=0.001)
    assert harness.ended(handle.key) is TaskState.EXPIRED
    assert harness.lines(handle.key) == []


@pytest.mark.slow
def test_workers_scale_from_zero_even_after_a_restart_of_the_node(
    clusters: Clusters, start_worker: Callable[..., Any]
) -> None:
    harness = ClusterHarness(clusters, start_worker)
    # Given that the only worker has left
    [worker] = harness.cluster.workers
    if start_worker is Cluster.start_remote_worker:
        until((harness.cluster.directory / "node1" / FILE_NAME).exists, "the node stores the handlers' names")
    worker.terminate()
    worker.wait(WITHIN_S)
    # When tasks are submitted before and after a restart
    keys = [harness.submit("once", "")]
    harness.cluster.restart_node("node1", timeout_s=WITHIN_S)
    keys.append(harness.submit("once", ""))
    with pytest.raises(Refused):
        harness.submit("never_declared", "")
    # Then an autoscaler sees work, and a new worker runs each task once
    until(harness.work_left_s, "no work is reported")
    harness.start_worker()
    assert [harness.ended(key) for key in keys] == [TaskState.DONE] * 2
    assert [harness.lines(key) for key in keys] == [["run-1", "effect"]] * 2
    until(lambda: harness.work_left_s() == 0, "the workers could not scale back to zero")
    until(lambda: sum(lane.started for lane in harness.client.nodes()[0].lanes) >= len(keys), "the starts are counted")


@pytest.mark.slow  # the node waits ten seconds for a worker to come back
def test_a_task_of_a_lost_worker_is_checked_and_not_rerun(harness: ClusterHarness) -> None:
    key = harness.submit("once", "hangs-after")
    until(lambda: any(line.startswith("pid") for line in harness.lines(key)), "it did not begin")
    # When the worker is killed
    harness.cluster.workers[0].kill()
    harness.start_worker()
    # Then
    assert harness.ended(key) is TaskState.DONE
    assert [line for line in harness.lines(key) if "pid" not in line] == ["run-1", "effect", "check-True"]
