"""Tests pausing, resuming, purging and limits on a running cluster of three real nodes."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.values.errors import Exhausted, Refused
from quorate.cluster.values.log.topics import PARTITIONS
from quorate.cluster.values.task import TaskState
from tests.clusters import Clusters
from tests.integration.dispatch.spread_submits import submit_spread
from tests.waiting import until, until_finished

pytestmark = pytest.mark.timeout(180)

HANDLERS = ("tests.integration.limits.steered_handlers",)
TASKS = 300
WITHIN_S = 40.0


def codes(client: Client, key: int) -> list[str]:
    """Return the reason codes that `explain` gives for a task."""
    return [why.code for why in client.explain(key).whys]


def await_limit(apis: Collection[str], subject: str, value: int | None = None) -> None:
    """Wait until each of these nodes has applied a limit, or the subject's pause if there is no value."""

    def is_applied(api: str) -> bool:
        with Client(api) as one:
            view = one.limits()
        if value is None:
            return any(change.subject == subject for change in view.paused)
        return any((change.subject, change.value) == (subject, value) for change in view.numbers)

    until(lambda: all(map(is_applied, apis)), f"every node has applied the change of {subject}")


def clear_limits(apis: Collection[str]) -> None:
    """Remove the limits and pauses that earlier tests have set, and wait until no node has any."""

    def is_clear(api: str) -> bool:
        with Client(api) as one:
            view = one.limits()
            with suppress(Refused):  # this node may not know yet that they were removed through another
                for change in view.paused:
                    one.resume(change.subject)
                for change in view.numbers:
                    one.clear_limit(change.subject)
        return not view.paused and not view.numbers

    until(lambda: all(map(is_clear, apis)), "no node has a limit or a pause")


def owned(log: Path) -> set[int]:
    """Return the partitions that a node last logged as its own."""
    reports = re.findall(r"partitions_changed owned=(\S+)", log.read_text())
    return set(map(int, re.findall(r"\d+", reports[-1]))) if reports else set()


class Steered:
    """A cluster of three nodes, a client for all of them, and the folder of effects."""

    def __init__(self, clusters: Clusters) -> None:
        self.cluster = clusters.start(3, HANDLERS)
        self.prefix = self.cluster.prefix
        described = self.cluster.describe()
        self.apis = {node["name"]: node["api"] for node in described["nodes"]}
        self.logs = [Path(node["data_dir"]) / "node.log" for node in described["nodes"]]
        self.client = self.cluster.client
        self.effects = clusters.folder / "effects"
        self.effects.mkdir()

    def until_settled(self) -> None:
        """Wait until every node owns its share of the partitions."""

        until(lambda: [len(owned(log)) for log in self.logs] == [PARTITIONS // 3] * 3, "the partitions are shared")

    def submit(self, handler: str, count: int = TASKS) -> list[int]:
        handles = submit_spread(self.client, handler, [(str(self.effects),)] * count)
        return [handle.key for handle in handles]

    def runs(self, keys: Sequence[int]) -> list[int]:
        """Return how many times each task ran."""
        files = [self.effects / str(key) for key in keys]
        return [len(file.read_bytes().splitlines()) if file.exists() else 0 for file in files]

    def pause(self, subject: str) -> None:
        """Pause the subject, and wait until every node has applied the pause."""
        self.client.pause(subject)
        await_limit(self.apis.values(), subject)

    def waiting(self, lane: str) -> int:
        return next(one.tasks for one in self.client.lanes()[0].backlog if one.lane == lane)

    def until_parked(self, count: int) -> None:
        until(
            lambda: self.waiting("parked") == count,
            f"{count} tasks are parked",
            progress=lambda: self.waiting("parked"),
        )

    def states(self, keys: Sequence[int]) -> set[TaskState]:
        return {status.state for status in self.client.statuses(keys)}


@pytest.fixture(scope="module")
def steered(module_clusters: Clusters) -> Steered:
    started = Steered(module_clusters)
    started.until_settled()
    return started


@pytest.fixture(autouse=True)
def no_limits(steered: Steered) -> None:
    clear_limits(steered.apis.values())


def test_a_paused_handler_is_parked_the_others_run_and_a_resume_runs_every_task_once(steered: Steered) -> None:
    # Given
    steered.pause("handler:held")
    # When
    held, free = steered.submit("held"), steered.submit("free")
    until_finished(steered.client, free, WITHIN_S)
    steered.until_parked(TASKS)
    # Then
    assert steered.runs(free) == [1] * TASKS
    assert steered.runs(held) == [0] * TASKS
    assert steered.states(held) == {TaskState.WAITING}
    until(lambda: codes(steered.client, held[0]) == ["handler-paused"], "the pause is the only reason")
    # When
    steered.client.resume("handler:held")
    until_finished(steered.client, held, WITHIN_S)
    # Then
    assert steered.runs(held) == [1] * TASKS
    until(lambda: steered.waiting("parked") == 0, "none is parked any more")


def test_a_pause_also_holds_tasks_that_were_already_queued(steered: Steered) -> None:
    def is_running(api: str) -> bool:
        """Ask one node, which learns of the other nodes' tasks only periodically."""
        with Client(api) as one:
            return any(status.state is TaskState.RUNNING for status in one.statuses(keys))

    keys = steered.submit("held", 2000)
    steered.pause("handler:held")
    until(lambda: not any(map(is_running, steered.apis.values())), "no node runs any of them")
    ran = sum(steered.runs(keys))
    free = steered.submit("free", 50)
    until_finished(steered.client, free, WITHIN_S)
    assert sum(steered.runs(keys)) == ran, "it went on after the pause"
    steered.client.resume("handler:held")
    until_finished(steered.client, keys, WITHIN_S)
    assert steered.runs(keys) == [1] * 2000


@pytest.mark.slow
def test_parked_tasks_outlive_a_killed_node_and_run_once(steered: Steered) -> None:
    # Given
    steered.pause("handler:held")
    keys = steered.submit("held")
    steered.until_parked(TASKS)
    # When: an owner of partitions dies; the rest take over and resume
    steered.cluster.kill("node2")
    steered.client.resume("handler:held")
    until_finished(steered.client, keys, WITHIN_S)
    # Then
    steered.cluster.start_node("node2")
    until(lambda: sum(view.ready for view in steered.client.nodes()) == 3, "node2 is back")
    assert steered.runs(keys) == [1] * TASKS


def test_a_node_that_is_killed_just_after_a_resume_loses_none(steered: Steered) -> None:
    steered.pause("handler:held")
    keys = steered.submit("held", 3000)
    steered.until_parked(3000)
    steered.client.resume("handler:held")
    until(lambda: sum(steered.runs(keys)) > 0, "some of it runs")
    steered.cluster.kill("node3")
    until_finished(steered.client, keys, WITHIN_S)
    steered.cluster.start_node("node3")
    until(lambda: sum(view.ready for view in steered.client.nodes()) == 3, "node3 is back")
    runs = steered.runs(keys)
    assert min(runs) == 1
    assert sum(runs) - len(keys) <= 1000, "more ran again than the killed node can have had in hand"


def test_a_purge_cancels_only_tasks_submitted_before_it(steered: Steered) -> None:
    # Given
    steered.pause("handler:held")
    old = steered.submit("held")
    steered.until_parked(TASKS)
    # When
    steered.client.purge("handler:held")
    new = steered.submit("held", 50)
    until_finished(steered.client, old, WITHIN_S)
    # Then
    assert steered.states(old) == {TaskState.CANCELLED}
    steered.client.resume("handler:held")
    until_finished(steered.client, new, WITHIN_S)
    assert steered.runs(new) == [1] * 50
    assert steered.runs(old) == [0] * TASKS


def test_purging_a_lane_cancels_its_queued_tasks(steered: Steered) -> None:
    steered.pause("lane:io-short")
    waiting, other = steered.submit("elsewhere", 100), steered.submit("free", 50)
    until_finished(steered.client, other, WITHIN_S)
    assert steered.runs(waiting) == [0] * 100
    steered.client.purge("lane:io-short")
    steered.client.resume("lane:io-short")
    until_finished(steered.client, waiting, WITHIN_S)
    assert steered.states(waiting) == {TaskState.CANCELLED}
    assert steered.runs(waiting) == [0] * 100
    after = steered.submit("elsewhere", 20)
    until_finished(steered.client, after, WITHIN_S)
    assert steered.runs(after) == [1] * 20


def test_a_paused_lane_waits_while_the_others_run(steered: Steered) -> None:
    steered.pause("lane:io-short")
    waiting, other = steered.submit("elsewhere", 100), steered.submit("free", 100)
    until_finished(steered.client, other, WITHIN_S)
    assert steered.runs(waiting) == [0] * 100
    steered.client.resume("lane:io-short")
    until_finished(steered.client, waiting, WITHIN_S)
    assert steered.runs(waiting) == [1] * 100


def test_every_node_shows_and_logs_a_change_with_its_author(steered: Steered) -> None:
    steered.client.set_limit("handler:held", 2, who="ann@desk")
    for api in steered.apis.values():
        with Client(api) as one:
            until(
                lambda one=one: [c.who for c in one.limits().numbers] == ["ann@desk"],  # type: ignore[misc]
                "the change is known",
            )
    for log in steered.logs:
        until(
            lambda log=log: "who=ann@desk" in log.read_text() and "handler:held" in log.read_text(),  # type: ignore[misc]
            f"{log} tells of it",
        )


def test_the_number_of_workers_is_changed_on_every_node(steered: Steered) -> None:
    def slots() -> list[int]:
        views = steered.client.lanes()
        return [lane.slots for view in views for lane in view.lanes if lane.lane == "cpu-long"]

    until(lambda: slots() == [1, 1, 1], "one worker for long tasks on each node")
    steered.client.set_limit("workers", 2)
    until(lambda: slots() == [2, 2, 2], "two on each")
    steered.client.clear_limit("workers")
    until(lambda: slots() == [1, 1, 1], "one again")


def test_a_handler_limit_applies_per_node_and_does_not_block_its_lane(steered: Steered, tmp_path: Path) -> None:
    # Given
    gate = tmp_path / "gate"
    steered.until_settled()
    steered.client.set_limit("handler:gated", 1)
    await_limit(steered.apis.values(), "handler:gated", 1)
    # When
    handles = steered.client.submit_many("gated", [(str(steered.effects), str(gate))] * 400)
    keys = [handle.key for handle in handles]
    until(lambda: sum(steered.runs(keys)) == 3, "one runs on each node")
    others = steered.submit("elsewhere", 60)
    until_finished(steered.client, others, WITHIN_S)
    # Then
    assert sum(steered.runs(keys)) == 3
    [runs, *_], [waits, *_] = ([key for key in keys if steered.runs([key]) == [count]] for count in (1, 0))
    until(lambda: codes(steered.client, runs) == ["running"], "one runs")
    until(lambda: codes(steered.client, waits) == ["handler-limit"], "the others wait for the limit")
    # When
    steered.client.clear_limit("handler:gated")
    until(lambda: sum(steered.runs(keys)) > 3, "more run")
    gate.touch()
    until_finished(steered.client, keys, WITHIN_S)
    assert steered.runs(keys) == [1] * 400


def test_limits_survive_a_full_restart(steered: Steered) -> None:
    steered.client.set_limit("workers", 2, who="ann@desk")
    steered.client.pause("handler:held", who="bob@desk")
    await_limit(steered.apis.values(), "handler:held")
    before = steered.client.limits()
    keys = steered.submit("held", 20)
    for name in steered.apis:
        steered.cluster.kill(name)
    steered.cluster.up()
    assert steered.client.limits() == before
    free = steered.submit("free", 20)
    until_finished(steered.client, free, WITHIN_S)
    assert steered.runs(keys) == [0] * 20
    steered.client.resume("handler:held")
    until_finished(steered.client, keys, WITHIN_S)
    assert steered.runs(keys) == [1] * 20


def test_an_invalid_change_is_refused_with_a_reason(steered: Steered) -> None:
    with pytest.raises(Refused, match="1 to 256"):
        steered.client.set_limit("workers", 1000)
    with pytest.raises(Refused, match="cpu-short"):
        steered.client.pause("lane:gpu")


def test_any_node_reports_the_progress_and_output_of_a_task(steered: Steered, tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    key = steered.client.submit("told", str(gate)).key
    for api in steered.apis.values():
        with Client(api) as one:
            until(lambda one=one: one.status(key).progress is not None, "its progress is known")  # type: ignore[misc]
            status = one.status(key)
            assert status.state is TaskState.RUNNING
            assert status.node in steered.apis
            assert status.progress is not None
            assert (status.progress.done, status.progress.total) == (3, 10)
            assert status.progress.note == "reading"
            (why,) = one.explain(key).whys
            assert f"the task has been running on {status.node} in process " in why.sentence, (
                "asked at the node that has it"
            )
            assert why.sentence.endswith("; progress: 3 of 10 reading")
    gate.touch()
    assert steered.client.result(key, WITHIN_S) == "ended"

    def has_output() -> bool:  # the client omits nodes that reply late
        view = steered.client.output(key)
        return view is not None and f"printed by {key}" in view.text and f"logged by {key}" in view.text

    until(has_output, "the output has the printed line and the logged line")
    assert steered.client.status(key).progress is None


def test_backpressure_refuses_submits_with_a_retry_after_time(steered: Steered) -> None:
    # Given: a mean of half a second is measured
    warm = submit_spread(steered.client, "takes_long", [(0.5,)] * 6)
    until_finished(steered.client, [handle.key for handle in warm], WITHIN_S)
    steered.client.set_limit("max-backlog-s", 2)
    # When
    accepted = []

    def is_full() -> bool:
        (answer,) = steered.client.submit_tasks([new_task("takes_long", [0.2])])
        if answer.code == "resource-exhausted":
            assert answer.retry_after_s >= 1
            return True
        accepted.append(answer.key)
        return False

    until(is_full, "the lane is full")
    # Then a submit raises Exhausted, and other lanes still accept tasks. The backlog is only just over the limit, so
    # its next count can admit further tasks.
    with pytest.raises(Exhausted, match="submit again in") as refused:
        until(lambda: not steered.client.submit("takes_long", 0.2).key, "a single submit raises")
    assert refused.value.retry_after_s >= 1
    steered.client.submit("elsewhere", str(steered.effects)).wait(WITHIN_S)
    # When the limit is raised, submits are accepted again
    steered.client.set_limit("max-backlog-s", 1000)
    until(lambda: steered.client.submit_tasks([new_task("takes_long", [0.0])])[0].error is None, "open again")
    until_finished(steered.client, accepted, WITHIN_S)


def test_a_cluster_wide_concurrency_limit_holds_while_a_node_is_killed(steered: Steered, tmp_path: Path) -> None:
    # Given three nodes and a handler of which two may run in the whole cluster
    view = steered.client.set_limit("total:together", 2)
    assert ("total:together", 2) in [(one.subject, one.value) for one in view.numbers]
    await_limit(steered.apis.values(), "total:together", 2)
    handles = submit_spread(steered.client, "together", [(str(tmp_path),)] * 120)
    counts = tmp_path / "counts"
    until(lambda: counts.exists() and len(counts.read_text().split()) > 30, "it runs")
    # When a node is killed in the middle of it, and comes back
    steered.cluster.kill("node2")
    steered.cluster.start_node("node2")
    until_finished(steered.client, handles.keys, WITHIN_S)
    until(lambda: sum(view.ready for view in steered.client.nodes()) == 3, "node2 is back")
    # Then two ran at a time, and never three
    assert set(counts.read_text().split()) == {"1", "2"}
    steered.client.clear_limit("total:together")
    assert "total:together" not in [one.subject for one in steered.client.limits().numbers]


def test_a_rate_limit_applies_across_all_nodes(steered: Steered) -> None:
    # Given a limit of 20 starts per second for three nodes, and several seconds of work
    steered.client.set_limit("rate:free", 1200)
    await_limit(steered.apis.values(), "rate:free", 1200)
    began = time.time()
    keys = steered.submit("free", 120)
    until_finished(steered.client, keys, WITHIN_S)
    # Then no second has more than 20 starts, plus a small burst per node
    starts = sorted((steered.effects / str(key)).stat().st_mtime for key in keys)
    assert starts[-1] - began > 120 / 20 - 1
    for second in range(int(starts[-1] - began)):
        assert sum(began + second <= at < began + second + 1 for at in starts) <= 20 + 2 * 3
    steered.client.set_limit("rate:free", 60_000)  # uses a newer ledger command, which all nodes must support
    assert ("rate:free", 60_000) in [(one.subject, one.value) for one in steered.client.limits().numbers]
    steered.client.clear_limit("rate:free")


def test_nodes_latency_shows_every_link(steered: Steered) -> None:
    command = [sys.executable, "-m", "quorate.cluster.cli.main", "nodes", "--latency"]
    one = {**os.environ, "QUORATE_API": steered.apis["node1"]}

    def run(*more: str) -> str:
        return subprocess.run([*command, *more], env=one, capture_output=True, text=True, timeout=30, check=True).stdout

    def is_whole() -> bool:
        trips = json.loads(run("--json"))
        names = {"node1", "node2", "node3"}
        return trips.keys() == names and all(set(row) == names - {name} for name, row in trips.items())

    until(is_whole, "each node has a link to the two others")
    assert [line.split()[1] for line in run().splitlines() if "│ node" in line] == ["node1", "node2", "node3"]


@pytest.mark.alone
def test_a_flood_from_one_tenant_does_not_delay_another_tenant(steered: Steered) -> None:
    measured = steered.client.submit_many("fetch", range_of(50))  # lets the nodes measure the handler's cost
    until_finished(steered.client, measured.keys, WITHIN_S)
    flood = steered.client.submit_many("fetch", range_of(4_000), tenant="acme")
    steered.client.submit_many("fetch", range_of(10), tenant="zoe").wait(WITHIN_S)
    assert flood.progress().done < 3_000
    flood.cancel()
    until_finished(steered.client, flood.keys, WITHIN_S)


def range_of(count: int) -> list[tuple[int]]:
    return [(number,) for number in range(count)]


def test_the_work_left_grows_while_tasks_run(steered: Steered, tmp_path: Path) -> None:
    def work_s() -> float:
        return sum(one.work_s for one in steered.client.queues().queues if one.handler == "ages")

    tasks = steered.client.submit_many("ages", [(str(tmp_path / "gate"),)] * 2)
    until(lambda: work_s() > 4, "the estimate is more than twice that of tasks that have just started")
    (tmp_path / "gate").touch()
    tasks.wait(WITHIN_S)


def test_explain_names_the_long_task_that_blocks_a_queue(steered: Steered, tmp_path: Path) -> None:
    """No run has ended, so only the node that runs one knows its lane."""
    gate = tmp_path / "gate"
    keys = [handle.key for handle in submit_spread(steered.client, "turns_out_long", [(str(gate),)] * 30)]

    def is_told() -> bool:
        return any(
            "The longest-running task is turns_out_long" in steered.client.explain(key).whys[0].sentence for key in keys
        )

    try:
        until(
            lambda: any(one.lane == "cpu-long" for view in steered.client.lanes() for one in view.longest),
            "they run as long ones",
        )
        until(is_told, "the long task is named")
    finally:
        gate.touch()
    until_finished(steered.client, keys, WITHIN_S)
