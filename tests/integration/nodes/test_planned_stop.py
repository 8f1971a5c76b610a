"""During a graceful shutdown, a node takes no new tasks and lets its running tasks finish within the grace period."""

from __future__ import annotations

import math
import signal
import urllib.request
from pathlib import Path

import psutil
import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_ports
from tests.clusters import Clusters
from tests.integration.dispatch.spread_submits import submit_spread
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

LONG_S = 100
WITHIN_S = 60.0


def node_of_worker(nodes, pid):
    [node] = [each for each in nodes if pid in {one.pid for one in psutil.Process(each["pid"]).children(True)}]
    return node


def test_a_task_can_submit_its_next_step_while_its_node_stops(tmp_path, monkeypatch, clusters):
    monkeypatch.setenv("QUORATE_GRACE_S", str(LONG_S))
    cluster = clusters.start(3, ("tests.integration.nodes.stopped_handlers",))
    nodes, runs = cluster.nodes, tmp_path / "runs"
    try:
        client = cluster.client
        task = client.submit("next_step", str(tmp_path))
        until(lambda: runs.exists() and runs.read_text(), "it has written its process ID")
        node = node_of_worker(nodes, int(runs.read_text()))
        psutil.Process(node["pid"]).send_signal(signal.SIGTERM)
        until(lambda: "stop_waits" in Path(node["data_dir"], "node.log").read_text(), "the grace period has begun")
        (tmp_path / "gate").touch()
        task.result(WITHIN_S)
        assert len(runs.read_text().split()) == 1
        assert cluster.await_end(node["name"], timeout_s=30) == 0
    finally:
        (tmp_path / "gate").touch()


def test_other_nodes_take_over_the_partitions_while_a_long_task_finishes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clusters: Clusters
) -> None:
    # Given
    monkeypatch.setenv("QUORATE_GRACE_S", str(LONG_S))
    cluster = clusters.start(2, ("tests.integration.nodes.stopped_handlers",))
    nodes = cluster.nodes
    began, ended, brief, gate = (tmp_path / name for name in ("began", "ended", "brief", "gate"))
    try:
        client = cluster.client
        key = client.submit("long", str(began), str(ended), LONG_S, str(gate)).key
        until(lambda: began.exists() and began.read_text(), "it has written its process ID")
        runner = int(began.read_text())
        node = node_of_worker(nodes, runner)
        # When
        process = psutil.Process(node["pid"])
        process.send_signal(signal.SIGTERM)
        brief.mkdir()
        keys = submit_spread(client, "brief", [(str(brief),)] * 60).keys
        # Then
        until(lambda: len(list(brief.iterdir())) == len(keys), "the others have its partitions")
        assert not ended.exists()
        assert process.is_running()
        gate.touch()
        client.wait([key], WITHIN_S)
        assert ended.read_text() == "1"
        assert cluster.await_end(node["name"], timeout_s=30) == 0
        logs = "\n".join(log.read_text() for log in sorted(tmp_path.rglob("node.log")))
        assert began.read_text() == str(runner), f"it ran again:\n{logs}"
    finally:
        gate.touch()


def test_shutdown_fails_readiness_and_logs_tasks_that_exceed_the_grace_period(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clusters: Clusters
) -> None:
    (port,) = free_ports(1)
    monkeypatch.setenv("QUORATE_PROBES", f"127.0.0.1:{port}")
    monkeypatch.setenv("QUORATE_GRACE_S", "2")
    cluster = clusters.start(1, ("tests.integration.nodes.stopped_handlers",))
    [node] = cluster.nodes
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=5) as answer:
        assert answer.status == 200
    client = cluster.client
    began = tmp_path / "began"
    client.options(guarantee="at-most-once").submit("long", str(began), str(tmp_path / "ended"), 60.0)
    until(began.exists, "it runs")
    psutil.Process(node["pid"]).send_signal(signal.SIGTERM)

    def is_refused() -> bool:
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=5).close()
        except urllib.error.HTTPError as error:
            return error.read() == b"it is stopping\n"
        return False

    until(is_refused, "it says so")  # raises `URLError` if the node exits without reporting the shutdown
    assert cluster.await_end(node["name"], timeout_s=30) == 0
    [log] = tmp_path.rglob("node.log")
    assert "stop_waits grace_s=2 for=1 long" in log.read_text()
    assert "abandoned: attempt 1: its node was stopped, and the grace period expired" in log.read_text()


@pytest.mark.parametrize("handlers_on", ["voters", "workers"])
def test_a_shutdown_waits_for_running_tasks_until_a_second_signal(tmp_path, clusters, handlers_on):
    cluster = clusters.start(1, ("tests.integration.nodes.stopped_handlers",), handlers_on=handlers_on)
    [node], began = cluster.nodes, tmp_path / "began"
    task = cluster.client.options(guarantee="at-most-once").submit("long", str(began), str(tmp_path / "ended"), 600.0)
    until(began.exists, "it runs")
    log = cluster.directory / "worker.log" if cluster.workers else Path(node["data_dir"], "node.log")

    def has_reported_twice():
        return log.read_text().count(f"stop_waits grace_s=inf for=1 long oldest_key={task.key} ") >= 2

    def press_ctrl_c(message):
        assert message.startswith("waiting for node1: ")
        if has_reported_twice():
            raise KeyboardInterrupt

    if cluster.workers:
        cluster.workers[0].terminate()
        until(has_reported_twice, "it still reports the task as running")
        cluster.workers[0].terminate()
        assert cluster.workers[0].wait(WITHIN_S) == 0
    else:
        cluster.down(math.inf, press_ctrl_c)
        assert has_reported_twice()
        assert "abandoned: attempt 1: its node was stopped" in log.read_text()


def test_a_node_that_lost_its_quorum_reports_why_it_is_not_ready(clusters):
    cluster = clusters.start(2)
    staying, leaving = cluster.nodes
    try:
        psutil.Process(leaving["pid"]).send_signal(signal.SIGTERM)
        with Client(staying["api"], timeout_s=WITHIN_S) as client:
            said = [(False, "it is not connected to a leader")]
            until(lambda: [(view.ready, view.why_not_ready) for view in client.nodes()] == said, "it says so")
    finally:
        cluster.kill(staying["name"])


def test_a_node_that_cannot_record_an_outcome_names_the_task_and_exits_with_an_error(tmp_path, clusters):
    cluster = clusters.start(2, ("tests.integration.nodes.stopped_handlers",))
    began, ended, gate = (tmp_path / name for name in ("began", "ended", "gate"))
    key = cluster.client.submit("long", str(began), str(ended), LONG_S, str(gate)).key
    until(lambda: began.exists() and began.read_text(), "it has written its process ID")
    node = node_of_worker(cluster.nodes, int(began.read_text()))
    [other] = set(cluster.names) - {node["name"]}

    cluster.kill(other)
    psutil.Process(node["pid"]).send_signal(signal.SIGTERM)
    gate.touch()

    assert cluster.await_end(node["name"], timeout_s=WITHIN_S) == 1
    assert f"count as lost: {key}" in " ".join(Path(node["data_dir"], "node.log").read_text().split())
