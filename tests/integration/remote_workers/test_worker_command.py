"""`quorate worker` behaves as a process supervisor such as Kubernetes expects."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate import TaskState
from quorate.cluster.cli.main import app
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.server.probes import serving_probes
from quorate.cluster.values.errors import SettingsError
from tests.integration.standalone_executor.executor_harness import WAIT_S
from tests.waiting import until, until_exists

pytestmark = pytest.mark.timeout(60)

HANDLERS = """
import pathlib, threading
from quorate.executor import handler

def wait_until(name):
    while not pathlib.Path(name).exists():
        threading.Event().wait(0.01)

pathlib.Path("importing").touch()
wait_until("import")

@handler
def work(context):
    pathlib.Path("started").touch()
    while not context.stopping:
        threading.Event().wait(0.01)
    pathlib.Path("stopping").touch()
    wait_until("finish")
"""


@contextmanager
def running_worker(directory: Path, node: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Start a worker whose import of its handlers lasts until the file `import` exists."""
    (directory / "gated.py").write_text(HANDLERS)
    command = [sys.executable, "-m", "quorate.cluster.cli.main", "worker", "--api", node, "--handlers", "gated"]
    environment = os.environ | {"PYTHONUNBUFFERED": "1"}
    with subprocess.Popen(
        [*command, "--slots", "1", *options], cwd=directory, env=environment, stdout=subprocess.PIPE
    ) as worker:
        try:
            yield worker
        finally:
            worker.kill()


@pytest.fixture
def cluster(clusters):
    return clusters.start()


def start_task(cluster, folder: Path):
    cluster.until_workers(1)
    handle = cluster.client.submit("work")
    until_exists(folder / "started")
    return handle


@pytest.fixture
def silent_node() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


@pytest.mark.parametrize(("grace_s", "finishes"), [("1h", True), ("1.5", False)])
def test_a_task_can_finish_only_within_the_grace_period(cluster, tmp_path: Path, grace_s: str, finishes: bool) -> None:
    (tmp_path / "import").touch()
    with running_worker(tmp_path, cluster.addresses, "--grace-s", grace_s) as worker:
        handle = start_task(cluster, tmp_path)
        worker.terminate()
        if finishes:
            until_exists(tmp_path / "stopping")
            (tmp_path / "finish").touch()
            handle.result(WAIT_S)
        assert worker.wait(WAIT_S) == 0
        assert (cluster.client.status(handle.key).state is TaskState.DONE) == finishes


def test_a_worker_logs_what_it_waits_for_until_a_second_signal(cluster, tmp_path, capfd) -> None:
    (tmp_path / "import").touch()
    with running_worker(tmp_path, cluster.addresses) as worker:
        handle = start_task(cluster, tmp_path)
        worker.terminate()
        until(lambda: "stop_waits grace_s=inf for=1 work" in capfd.readouterr().err, "it says what it waits for")
        until(lambda: worker.terminate() or worker.poll() is not None, "a further signal ends the wait")
        assert cluster.client.status(handle.key).state not in (TaskState.DONE, TaskState.DEAD)


@pytest.mark.parametrize("options", [(), ("--preload",)])
def test_sigterm_ends_an_import_that_hangs(tmp_path: Path, silent_node: str, options: tuple[str, ...]) -> None:
    with running_worker(tmp_path, silent_node, "--grace-s", "1h", *options) as worker:
        until_exists(tmp_path / "importing")
        worker.terminate()
        assert worker.wait(WAIT_S) == 0


def test_sigterm_ends_a_worker_whose_nodes_are_silent(tmp_path: Path, silent_node: str) -> None:
    (tmp_path / "import").touch()
    with running_worker(tmp_path, f"{silent_node},{silent_node}", "--grace-s", "1h") as worker:
        assert worker.stdout is not None
        assert b"has started" in worker.stdout.readline()
        worker.terminate()
        assert worker.wait(WAIT_S) == 0


def test_the_grace_period_has_the_range_of_a_node() -> None:
    refused = CliRunner().invoke(app, ["worker", "--node", "127.0.0.1:1", "--grace-s", "3d"])
    assert "--grace-s is 259200: use 0 to 86400 seconds" in refused.stderr


def test_the_removed_switch_is_refused_with_the_reason() -> None:
    refused = CliRunner().invoke(app, ["worker", "--node", "127.0.0.1:1", "--spread"])
    assert "remove --spread" in refused.stderr


def get(port: int, path: str) -> tuple[int, str]:
    with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode().strip()


def test_the_probes_follow_the_life_of_a_worker(clusters, tmp_path: Path) -> None:
    cluster, [probes] = clusters.plan(), free_ports(1)
    with running_worker(tmp_path, cluster.addresses, "--probes", f"[::]:{probes}", "--grace-s", "1h") as worker:
        until_exists(tmp_path / "importing")
        assert get(probes, "/livez") == (200, "ok")
        assert get(probes, "/readyz") == (503, "it is starting")
        assert get(probes, "/metrics")[0] == 404
        (tmp_path / "import").touch()
        until(lambda: f"not connected: node {cluster.addresses}" in get(probes, "/readyz")[1], "no reason is given")
        cluster.up()
        until(lambda: get(probes, "/readyz") == (200, "ok"), "the worker did not become ready")
        start_task(cluster, tmp_path)
        worker.terminate()
        until_exists(tmp_path / "stopping")
        assert get(probes, "/readyz") == (503, "it is stopping")
        (tmp_path / "finish").touch()
        assert worker.wait(WAIT_S) == 0


def test_an_unusable_address_for_the_probes_is_refused(silent_node: str) -> None:
    for address, why in (("nonsense", "expected host:port"), ("127.0.0.1:70000", "expected"), (silent_node, "bound")):
        with pytest.raises(SettingsError, match=why), serving_probes(address, str):
            pass
