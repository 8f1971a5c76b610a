"""Delayed tasks on real nodes run once and never early, in both `when_due` modes and when nodes are killed."""

from __future__ import annotations

import time
from collections import defaultdict
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from quorate.cluster.client.client import TaskHandle
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE
from quorate.cluster.values.errors import Refused, TaskDead
from quorate.cluster.values.log.delay_tiers import NEAR_S
from quorate.cluster.values.log.topics import delay_group, delay_topic
from quorate.cluster.values.task import TaskState
from quorate.executor import Guarantee
from tests.clusters import Clusters
from tests.integration.limits.test_steering import await_limit
from tests.waiting import until, until_finished

pytestmark = pytest.mark.timeout(120)

HANDLERS = ("tests.integration.delays.delayed_handlers",)
WITHIN_S = 60.0


class ClusterHarness:
    """A cluster, a client, and the file in which runs are recorded."""

    def __init__(self, clusters: Clusters, *, nodes: int) -> None:
        self.cluster = clusters.start(nodes, HANDLERS)
        self.kafka, self.prefix = clusters.kafka, self.cluster.prefix
        self.apis = self.cluster.apis
        self.client = self.cluster.client
        self.file = clusters.folder / "runs"
        self.file.touch()

    def runs(self) -> dict[int, list[float]]:
        """Return the start times of the runs, by key."""
        found = defaultdict(list)
        for line in self.file.read_text().splitlines():
            at, key, _ = line.split()
            found[int(key)].append(float(at))
        return found

    def begun(self, *handles: TaskHandle) -> list[float]:
        """Wait for the tasks, check that each ran once, and return their start times."""
        until_finished(self.client, [handle.key for handle in handles], WITHIN_S)
        runs = self.runs()
        assert [len(runs[handle.key]) for handle in handles] == [1] * len(handles)
        return [runs[handle.key][0] for handle in handles]


@pytest.fixture(scope="module")
def harness(module_clusters: Clusters) -> ClusterHarness:
    return ClusterHarness(module_clusters, nodes=1)


@pytest.fixture
def three_nodes(clusters: Clusters) -> ClusterHarness:
    return ClusterHarness(clusters, nodes=3)


@pytest.mark.parametrize("when_due", ["run", "requeue"])
def test_a_delayed_task_runs_once_and_not_early(harness: ClusterHarness, when_due: str) -> None:
    file = str(harness.file)
    before_s = time.time()
    soon = harness.client.submit("note", file, 0, delay_s=0.05, when_due=when_due)
    later = harness.client.submit("note", file, 0, delay_s=2, when_due=when_due)
    at = datetime.now(UTC) + timedelta(seconds=1)
    then = harness.client.submit("note", file, 0, at=at, when_due=when_due)
    past = harness.client.submit("note", file, 0, at=at - timedelta(days=1), when_due=when_due)
    soon_s, later_s, then_s, _ = harness.begun(soon, later, then, past)
    assert soon_s >= before_s + 0.05
    assert later_s >= before_s + 2
    assert then_s >= at.timestamp()


def test_the_status_of_a_delayed_task_has_its_due_time_and_mode(harness: ClusterHarness) -> None:
    at = datetime.now(UTC) + timedelta(days=200)
    far = harness.client.submit("note", str(harness.file), 0, at=at, when_due="requeue")
    soon = harness.client.submit("note", str(harness.file), 0, delay_s=0.5)
    until(lambda: far.status().state is TaskState.DELAYED, "a lookup finishes in time", WITHIN_S)
    told = far.status()
    assert (told.state, told.when_due) == (TaskState.DELAYED, "requeue")
    assert 0 <= told.due_ms / 1000 - at.timestamp() < 0.002
    harness.begun(soon)
    assert soon.status().state is TaskState.DONE


def test_when_due_run_skips_the_backlog_and_requeue_joins_its_end(
    harness: ClusterHarness, request: pytest.FixtureRequest
) -> None:
    # Given: some seconds of work in one partition, which cannot start before both delayed tasks are due. Across
    # partitions, the order is only approximate.
    file = str(harness.file)
    first = harness.client.submit("note", file, 0)
    harness.begun(
        first,
        *harness.client.submit_many("note", [(file, 0)] * (TASK_KEY_GROUP_SIZE - first.key % TASK_KEY_GROUP_SIZE)),
    )
    # One runs at a time, because workers that have each taken many tasks can start them in any order.
    harness.client.set_limit("handler:note", 1)
    request.addfinalizer(lambda: harness.client.clear_limit("handler:note"))
    harness.client.pause("handler:note")
    waiting = harness.client.submit_many("note", [(file, 0.02)] * 250)
    # When
    run = harness.client.submit("note", file, 0, delay_s=0.5)
    requeue = harness.client.submit("note", file, 0, delay_s=0.5, when_due="requeue")
    until(lambda: TaskState.DELAYED not in (run.status().state, requeue.status().state), "both are due", WITHIN_S)
    harness.client.resume("handler:note")
    # Then
    run_s, requeue_s, *others_s = harness.begun(run, requeue, *waiting)
    assert sum(at > run_s for at in others_s) > 100
    assert requeue_s > max(others_s)


def test_a_unique_value_and_a_guarantee_hold_for_delayed_tasks(harness: ClusterHarness) -> None:
    file = str(harness.file)
    first = harness.client.submit("note", file, 0, delay_s=1, unique="once", guarantee=Guarantee.AT_MOST_ONCE)
    second = harness.client.submit("note", file, 0, unique="once")
    assert first.key == second.key
    harness.begun(first)
    assert harness.client.status(first.key).state is TaskState.DONE


def test_an_expired_task_never_starts(harness: ClusterHarness) -> None:
    # Given a pause that outlasts the expiry. A backlog would not do, because tasks start only roughly in submit order.
    file = str(harness.file)
    harness.client.pause("handler:note")
    await_limit(harness.apis, "handler:note")
    late = [
        harness.client.submit("note", file, 0, expires_s=0.3),
        harness.client.submit("note", file, 0, expires_s=0.3, delay_s=0.1, when_due="requeue"),
        harness.client.submit("note", file, 0, expires_s=0.3, guarantee=Guarantee.AT_MOST_ONCE),
    ]
    timely = harness.client.submit("note", file, 0, expires_s=3600)
    expired_at = time.time() + 0.5
    until(lambda: time.time() > expired_at, "the expiry times have passed")
    harness.client.resume("handler:note")
    # Then
    harness.begun(timely)
    keys = [handle.key for handle in late]
    harness.client.wait(keys, WITHIN_S)
    assert [one.state for one in harness.client.statuses(keys)] == [TaskState.EXPIRED] * 3
    assert not harness.runs().keys() & set(keys)
    with pytest.raises(TaskDead, match="expired"):
        late[0].result()


def test_tasks_expire_while_they_wait_for_a_worker(harness: ClusterHarness) -> None:
    tasks = harness.client.submit_many("note", [(str(harness.file), 0.5)] * 200, expires_s=0.3)
    until_finished(harness.client, tasks.keys, WITHIN_S)
    expired = {status.key for status in harness.client.statuses(tasks.keys) if status.state is TaskState.EXPIRED}
    assert len(expired) > 100, "each worker can start only one of them in time"
    assert expired == set(tasks.keys) - harness.runs().keys()


@pytest.mark.slow
def test_a_long_running_task_does_not_hold_back_the_offset_of_its_delay_tier(harness: ClusterHarness) -> None:
    """All lanes share the tier's partitions, so an hour-long run would block every later offset."""
    # Given
    long = harness.client.submit("note", str(harness.file), 18.0, delay_s=0.05)
    group, near = delay_group(harness.prefix), delay_topic(harness.prefix, None)
    lag = LagReader(harness.kafka, group, [near])
    # When its offset is committed
    until(lambda: not (not harness.runs()[long.key] or lag.read()[near] > 0), within_s=WITHIN_S)
    lag.close()
    # Then it is still running, and runs only once
    told = long.status()
    assert (told.state, told.attempt) == (TaskState.RUNNING, 1)
    harness.begun(long)


def test_invalid_delay_options_are_refused(harness: ClusterHarness) -> None:
    with pytest.raises(Refused, match=r"400 days"):
        harness.client.submit("note", "", 0, delay_s=1e9)
    with pytest.raises(Refused, match="use one of run, requeue"):
        harness.client.submit("note", "", 0, delay_s=1, when_due="tomorrow")


@pytest.mark.slow
def test_no_task_is_lost_or_early_when_nodes_are_killed_between_tiers(three_nodes: ClusterHarness) -> None:
    # Given tasks that pass through the shortest tier and become due over several seconds
    count, spread_s = 3_000, 10.0
    first_s = time.time() + 2.5 * NEAR_S
    due_s = [first_s + spread_s * number / count for number in range(count)]
    tasks = [
        replace(
            new_task("note", (str(three_nodes.file), 0), when_due=("run", "requeue")[number % 2]),
            at_ms=int(at_s * 1000),
        )
        for number, at_s in enumerate(due_s)
    ]
    within_s = WITHIN_S + count / 500
    answers = three_nodes.client.submit_tasks(tasks, timeout_s=within_s)
    assert all(answer.error is None for answer in answers)
    # When: one node dies while they wait, another while they become due and run
    three_nodes.cluster.kill("node1")
    three_nodes.cluster.start_node("node1")
    until(lambda: three_nodes.file.read_bytes().count(b"\n") >= count // 10, "a tenth of the tasks run", within_s)
    three_nodes.cluster.kill("node2")
    three_nodes.cluster.start_node("node2")
    # Then
    until_finished(three_nodes.client, [answer.key for answer in answers], within_s)
    runs = three_nodes.runs()
    early = [answer.key for answer, task in zip(answers, tasks, strict=True) if runs[answer.key][0] < task.at_ms / 1000]
    assert early == []
    assert len(runs) == count
