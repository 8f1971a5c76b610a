"""A remote worker outlives its node. Its claimed task must stop before the task runs anywhere else."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import groupby
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.local.local_cluster import LocalCluster
from tests.integration.standalone_executor.executor_harness import await_that, is_alive
from tests.shared_broker import new_prefix

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

ROOT = Path(__file__).parents[3]
WITHIN_S = 60.0


class Fleet:
    """Three nodes, each of which listens for remote workers."""

    def __init__(self, folder: Path, kafka: str, patch: pytest.MonkeyPatch, stack: ExitStack) -> None:
        self._patch, self._stack = patch, stack
        modules, prefix = ("quorate.cluster.local.demo_handlers",), new_prefix()
        self.cluster = LocalCluster(folder, 3, modules, kafka=kafka, prefix=prefix)
        stack.callback(self.cluster.down)
        patch.setenv("QUORATE_WORKERS_TOKEN", "a token that only this test knows")
        patch.setenv("QUORATE_GRACE_S", "0")
        nodes = self.cluster.plan()["nodes"]
        self._addresses = dict(zip((node["name"] for node in nodes), free_addresses(3), strict=True))
        for node in nodes:
            self.start_node(node["name"])
        self.apis = {node["name"]: node["api"] for node in self.cluster.up()["nodes"]}
        self.client = stack.enter_context(Client(",".join(self.apis.values())))

    def start_node(self, name: str, address: str = "") -> None:
        self._patch.setenv("QUORATE_WORKERS_LISTEN", address or self._addresses[name])
        self.cluster.start_node(name)

    def start_worker(self, name: str) -> None:
        command = [sys.executable, "-m", "quorate.cluster.cli.main", "worker", "--node", self._addresses[name]]
        worker = subprocess.Popen([*command, "--handlers", f"{__package__}.outliving_handlers"], cwd=ROOT)
        self._stack.callback(worker.wait)
        self._stack.callback(worker.kill)
        await_that(lambda: self._has_worker(name), f"no worker came to {name}", WITHIN_S)

    def _has_worker(self, name: str) -> bool:
        return any("step" in node.handlers for node in self.client.nodes() if node.name == name)


@pytest.fixture
def fleet(tmp_path: Path, kafka: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Fleet]:
    with ExitStack() as stack:
        yield Fleet(tmp_path / "cluster", kafka, monkeypatch, stack)


def killed(fleet: Fleet, name: str) -> None:
    fleet.cluster.kill(name)


def killed_and_restarted(fleet: Fleet, name: str) -> None:
    fleet.cluster.kill(name)
    fleet.start_node(name, *free_addresses(1))  # where the worker cannot find it


def stopped(fleet: Fleet, name: str) -> None:
    (node,) = (node for node in fleet.cluster.describe()["nodes"] if node["name"] == name)
    os.kill(node["pid"], signal.SIGTERM)


@pytest.mark.parametrize("fault", [killed, killed_and_restarted, stopped])
def test_runs_of_one_order_key_never_overlap(fleet: Fleet, tmp_path: Path, fault: Callable[[Fleet, str], None]) -> None:
    # Given a follower whose worker runs the first of three ordered tasks, and an idle worker on another node
    victim, other = (node.name for node in fleet.client.nodes() if not node.is_leader)
    fleet.start_worker(victim)
    with Client(fleet.apis[victim]) as client:  # the other nodes may not know the handler yet
        ordered = client.options(order_key="account")
        keys = [ordered.submit("step", str(tmp_path), number).key for number in range(3)]
    runs = tmp_path / "runs"
    await_that(lambda: runs.exists() and runs.read_text(), "the first task did not start", WITHIN_S)
    fleet.start_worker(other)
    # When
    fault(fleet, victim)
    for key in keys:
        fleet.client.result(key, WITHIN_S)
    # Then the first run wrote its last line before the second run began
    first_pid = int(runs.read_text().split()[0].partition(":")[2])
    await_that(lambda: not is_alive(first_pid), "the first run did not stop", WITHIN_S)
    lines = runs.read_text().split()
    assert [run for run, _ in groupby(line.partition(":")[0] for line in lines)] == ["0.1", "0.2", "1.1", "2.1"]
