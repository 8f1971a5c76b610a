"""Tests cancelling tasks in every state, and task groups, on three real nodes."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from pathlib import Path

import pytest

from quorate.cluster import (
    AsyncClient,
    CancelState,
    Client,
    TaskCounts,
    TaskState,
    Unavailable,
    WaitTimeout,
    WasCancelled,
)
from tests.clusters import Clusters
from tests.waiting import each_in_time, until

pytestmark = pytest.mark.timeout(120)

HANDLERS = ("tests.integration.guarantees.cancelled_handlers",)
WITHIN_S = 30.0


class ClusterHarness:
    """Three nodes, so that one may die."""

    def __init__(self, clusters: Clusters) -> None:
        self.cluster = clusters.start(3, HANDLERS)
        self.addresses = {node["name"]: node["api"] for node in self.cluster.nodes}
        self.client = self.cluster.client


@pytest.fixture(scope="module")
def harness(clusters_of_each_layout: Clusters) -> ClusterHarness:
    return ClusterHarness(clusters_of_each_layout)


def pause_everywhere(harness: ClusterHarness, subject: str) -> None:
    harness.client.pause(subject)
    for address in harness.addresses.values():  # `pause` waits only for the node that it asked
        with Client(address, timeout_s=WITHIN_S) as client:
            until(lambda: subject in {change.subject for change in client.limits().paused})


def notes(folder: Path) -> list[str]:
    file = folder / "notes"
    return file.read_text().split() if file.exists() else []


def test_a_cancelled_waiting_task_never_starts(harness: ClusterHarness, tmp_path: Path) -> None:
    client = harness.client
    pause_everywhere(harness, "handler:later")
    handle = client.submit("later", str(tmp_path))
    answer = handle.cancel()
    assert (answer.state, answer.node, answer.attempt) == (CancelState.CANCELLED, None, 0)
    handle.wait(WITHIN_S)
    assert handle.status().state is TaskState.CANCELLED
    with pytest.raises(WasCancelled, match=str(handle.key)):
        handle.result(WITHIN_S)
    assert handle.cancel(), "safe to repeat"
    client.resume("handler:later")
    retried = client.submit("later", str(tmp_path))
    until(lambda: retried.status().state is TaskState.RETRYING)
    assert notes(tmp_path) == ["began"]
    # And a task whose retry is due in ten minutes can be cancelled too
    answer = retried.cancel()
    assert (answer.state, answer.attempt) == (CancelState.CANCELLED, 1)
    assert retried.status().state is TaskState.CANCELLED


def test_a_delayed_task_is_cancelled_long_before_it_is_due(harness: ClusterHarness, tmp_path: Path) -> None:
    """`far` is stored in a delay tier, while `near` is already in a node's memory."""
    pause_everywhere(harness, "handler:runs")  # on a busy machine, `near` could otherwise start before it is cancelled
    far = harness.client.submit("runs", str(tmp_path), delay_s=3600.0)
    near = harness.client.submit("runs", str(tmp_path), delay_s=1.0)
    assert all(harness.client.cancel([far.key, near.key]))
    assert far.status().state is TaskState.CANCELLED
    harness.client.resume("handler:runs")
    last = harness.client.submit("doubled", 1, delay_s=1.5)
    assert last.result(WITHIN_S) == 2
    assert notes(tmp_path) == []


def test_cancel_interrupts_a_running_task_and_names_its_node(harness: ClusterHarness, tmp_path: Path) -> None:
    def cancel_a_run(folder: Path) -> CancelState:
        folder.mkdir()
        handle = harness.client.submit("runs", str(folder))
        until(lambda: notes(folder))
        answer = handle.cancel()
        assert answer.node in harness.cluster.runner_names
        if answer.state is CancelState.RUNNING:  # the node waits only briefly for the task to stop
            handle.wait(WITHIN_S)
        assert notes(folder) == ["began", "interrupted"]
        return answer.state

    assert CancelState.CANCELLED in (cancel_a_run(tmp_path / str(number)) for number in range(10))


def test_a_task_that_ignores_cancellation_keeps_running_until_it_is_killed(
    harness: ClusterHarness, tmp_path: Path
) -> None:
    handle = harness.client.submit("stubborn", str(tmp_path))
    until(lambda: notes(tmp_path))
    answer = handle.cancel()
    assert answer.state is CancelState.RUNNING
    assert answer.node in harness.cluster.runner_names
    until(lambda: handle.status().state is TaskState.RUNNING)  # nodes exchange their running tasks once per second
    handle.cancel(kill=True)
    handle.wait(WITHIN_S)
    assert handle.status().state is TaskState.CANCELLED


@pytest.mark.parametrize("was_paid", [True, False])
def test_the_check_decides_the_outcome_of_a_cancelled_exactly_once_task(
    harness: ClusterHarness, tmp_path: Path, was_paid: bool
) -> None:
    handle = harness.client.submit("pays", str(tmp_path), was_paid)
    until(lambda: notes(tmp_path))
    assert handle.cancel().state in (CancelState.RUNNING, CancelState.TOO_LATE, CancelState.CANCELLED)
    handle.wait(WITHIN_S)
    assert handle.status().state is (TaskState.DONE if was_paid else TaskState.CANCELLED)
    assert notes(tmp_path) == ["began"]


def test_cancel_reports_finished_and_unknown_tasks(harness: ClusterHarness) -> None:
    handle = harness.client.submit("doubled", 4)
    assert handle.result(WITHIN_S) == 8
    late, unknown = harness.client.cancel([handle.key, 2**62])
    assert (late.state, unknown.state) == (CancelState.TOO_LATE, CancelState.UNKNOWN)
    assert handle.result(WITHIN_S) == 8


def test_a_group_reports_progress_and_yields_results(harness: ClusterHarness) -> None:
    group = harness.client.submit_many("doubled", [(number,) for number in (*range(600), -1, -2)])
    results = each_in_time(group.results(3600))  # the test's timeout limits the wait for each result
    assert sorted(next(results).value for _ in range(600)) == list(range(0, 1200, 2))

    def timeout_message() -> str:
        with pytest.raises((WaitTimeout, Unavailable)) as raised:  # a busy node may not answer in time
            list(group.results(timeout_s=0.5))
        return str(raised.value)

    until(lambda: re.search(r"\b2 of 602", timeout_message()))
    until(lambda: group.progress() == TaskCounts(done=600, retrying=2))
    assert Counter(one.state for one in group.cancel()) == {CancelState.TOO_LATE: 600, CancelState.CANCELLED: 2}
    assert group.wait(WITHIN_S) == TaskCounts(done=600, cancelled=2)
    assert group[3].result() == 6


def test_an_async_group_yields_results_and_an_async_handle_cancels(harness: ClusterHarness) -> None:
    async def session() -> tuple[TaskCounts, set[int], int]:
        async with AsyncClient(",".join(harness.addresses.values()), timeout_s=WITHIN_S) as client:
            group = await client.submit_many("doubled", [(1,), (2,)])
            values = {one.value async for one in group.results(WITHIN_S)}
            late = await client.submit("doubled", -1)
            # During its first attempt, the answer could be RUNNING.
            await asyncio.to_thread(until, lambda: harness.client.status(late.key).state is TaskState.RETRYING)
            cancelled = await late.cancel()
            return await group.wait(WITHIN_S), values, bool(cancelled)

    assert asyncio.run(session()) == (TaskCounts(done=2), {2, 4}, True)


def test_a_task_of_a_dead_node_is_cancelled_once_its_session_is_closed(clusters: Clusters, tmp_path: Path) -> None:
    """The task runs without a claim, so only the end of its node's session proves that it has stopped."""
    harness = ClusterHarness(clusters)
    handle = harness.client.submit("stubborn", str(tmp_path))
    until(lambda: notes(tmp_path))
    node = until(lambda: handle.status().node)
    pause_everywhere(harness, "handler:stubborn")  # otherwise the next owner could start it before it is cancelled
    harness.cluster.kill(node)
    others = ",".join(address for name, address in harness.addresses.items() if name != node)
    with Client(others, timeout_s=WITHIN_S) as client:
        assert client.cancel([handle.key])[0].state is CancelState.CANCELLED
        client.resume("handler:stubborn")
    assert notes(tmp_path) == ["began"]
