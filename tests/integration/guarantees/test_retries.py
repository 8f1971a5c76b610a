"""Retries on real nodes follow their policy, run on time, and survive in Kafka when nodes die."""

from __future__ import annotations

import time

import pytest

from quorate.cluster.values.task import TaskState
from quorate.cluster.values.views import DeadFilter, DeadView
from tests.clusters import Clusters
from tests.timing import assert_fast_once
from tests.waiting import until, until_finished

pytestmark = pytest.mark.timeout(120)

HANDLERS = ("tests.integration.guarantees.retried_handlers",)
WITHIN_S = 40.0


class ClusterHarness:
    """Nodes, their broker, a client, and the folder of runs."""

    def __init__(self, clusters: Clusters, *, nodes: int = 1) -> None:
        self.cluster = clusters.start(nodes, HANDLERS)
        self.client = self.cluster.connect(self.cluster.apis[0])
        self.folder = clusters.folder / "runs"
        self.folder.mkdir()

    def submit(self, handler: str, *arguments: object) -> int:
        return self.client.submit(handler, str(self.folder), *arguments).key

    def runs(self, key: int) -> list[tuple[float, int]]:
        """Return the start time and attempt number of each run."""
        lines = (self.folder / str(key)).read_text().splitlines()
        return [(float(at), int(attempt)) for at, attempt in map(str.split, lines)]

    def attempts(self, key: int) -> list[int]:
        return [attempt for _, attempt in self.runs(key)]

    def ended(self, *keys: int) -> list[TaskState]:
        until_finished(self.client, list(keys), WITHIN_S)
        return [self.client.status(key).state for key in keys]

    def dead(self, key: int) -> DeadView:
        (found,) = [one for page in self.client.dead(DeadFilter()) for one in page.tasks if one.key == key]
        return found


@pytest.fixture(scope="module")
def harness(clusters_of_each_layout: Clusters) -> ClusterHarness:
    return ClusterHarness(clusters_of_each_layout)


def test_a_handler_that_fails_twice_succeeds_at_its_third_attempt(harness: ClusterHarness) -> None:
    key = harness.submit("fails_twice")
    assert harness.ended(key) == [TaskState.DONE]
    assert harness.attempts(key) == [1, 2, 3]
    assert harness.client.result(key, WITHIN_S) == 3


def test_the_dead_record_lists_every_attempt(harness: ClusterHarness) -> None:
    key = harness.submit("fails")
    assert harness.ended(key) == [TaskState.DEAD]
    runs = harness.runs(key)
    assert [attempt for _, attempt in runs] == [1, 2, 3, 4]
    dead = harness.dead(key)
    assert "4 attempts failed; last error: ConnectionError: no, not at attempt 4" in dead.error
    assert [(one.attempt, one.error) for one in dead.attempts] == [
        (attempt, f"ConnectionError: no, not at attempt {attempt}") for attempt in (1, 2, 3, 4)
    ]
    starts_s = [began_s for began_s, _ in runs]
    for began_s, next_s, one in zip(starts_s, [*starts_s[1:], time.time()], dead.attempts, strict=True):
        assert began_s - 0.001 <= one.at_ms / 1000 <= next_s
        assert [one.node] == harness.cluster.runner_names


@pytest.mark.parametrize("after_s", [2.0, 16.0], ids=["in memory", "through a delay tier"])
@pytest.mark.slow
def test_retry_later_runs_on_time(harness: ClusterHarness, after_s: float) -> None:
    def lateness_s() -> float:
        key = harness.submit("comes_back_later", after_s)
        assert harness.ended(key) == [TaskState.DONE]
        (first_s, one), (second_s, two) = harness.runs(key)
        assert (one, two) == (1, 2)
        assert second_s - first_s >= after_s
        return second_s - first_s - after_s

    assert_fast_once(lateness_s, below_s=3.0, tries=4)


@pytest.mark.parametrize("handler", ["is_hopeless", "fails_once_for_all"])
def test_a_non_retryable_error_or_disabled_retries_dead_letter_immediately(
    harness: ClusterHarness, handler: str
) -> None:
    key = harness.submit(handler)
    assert harness.ended(key) == [TaskState.DEAD]
    assert harness.attempts(key) == [1]


def test_a_task_that_kills_its_worker_thrice_is_dead(harness: ClusterHarness) -> None:
    key = harness.submit("kills_its_worker")
    assert harness.ended(key) == [TaskState.DEAD]
    assert harness.attempts(key) == [1, 2, 3]
    assert "3 attempts failed with executor.errors.TaskDied" in harness.dead(key).error


def test_a_timeout_uses_an_attempt(harness: ClusterHarness) -> None:
    key = harness.submit("is_too_slow")
    assert harness.ended(key) == [TaskState.DEAD]
    assert [one.attempt for one in harness.dead(key).attempts] == [1, 2]


def test_retries_wait_in_kafka_while_the_node_is_killed(harness: ClusterHarness) -> None:
    # Given: tasks that have failed once and wait for their next attempt
    keys = [harness.submit("comes_back_later", 8.0) for _ in range(20)]
    until(lambda: harness.client.group(keys).progress().retrying == len(keys), "the ledger has every failure")
    assert all(harness.attempts(key) == [1] for key in keys)
    # When
    harness.cluster.kill("node1")
    harness.cluster.start_node("node1")
    # Then
    assert harness.ended(*keys) == [TaskState.DONE] * 20
    for key in keys:
        runs = harness.runs(key)
        assert runs[-1][1] == 2
        assert runs[-1][0] - runs[0][0] >= 8.0


@pytest.mark.slow
def test_other_nodes_take_over_the_pending_retries_of_a_dead_node(clusters: Clusters) -> None:
    # Given: three nodes, and tasks that wait on a tier for their next attempt
    harness = ClusterHarness(clusters, nodes=3)
    handles = harness.client.submit_many("comes_back_later", [(str(harness.folder), 20.0)] * 600)
    keys = [handle.key for handle in handles]
    until(
        lambda: (now := handles.progress()).retrying + now.done == len(keys),
        "all have failed once",
        progress=lambda: handles.progress().retrying,
    )
    # When
    harness.cluster.kill("node3")
    # Then each is retried, and none before its time
    until_finished(harness.client, keys, 2 * WITHIN_S)
    for key in keys:
        runs = harness.runs(key)
        first_s, again_s = runs[0][0], next(at for at, attempt in runs if attempt == 2)
        assert again_s - first_s >= 20.0
