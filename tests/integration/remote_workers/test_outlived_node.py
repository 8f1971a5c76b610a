"""A worker outlives the only node that it knows. Its claimed task must stop before the task runs anywhere else."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from itertools import groupby
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_addresses
from tests.clusters import Cluster, Clusters
from tests.integration.standalone_executor.executor_harness import is_alive
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

WITHIN_S = 60.0


@pytest.fixture
def cluster(clusters: Clusters) -> Cluster:
    """Start three nodes that have no worker yet."""
    planned = clusters.plan(
        3, [f"{__package__}.outliving_handlers"], handlers_on="workers", env={"QUORATE_GRACE_S": "0"}
    )
    planned.up()
    return planned


def killed(cluster: Cluster, name: str) -> None:
    cluster.kill(name)


def killed_and_restarted(cluster: Cluster, name: str) -> None:
    cluster.kill(name)
    [cluster.workers_addresses[name]] = free_addresses(1)  # where the worker cannot find it
    cluster.start_node(name)


def stopped(cluster: Cluster, name: str) -> None:
    (node,) = (node for node in cluster.describe()["nodes"] if node["name"] == name)
    os.kill(node["pid"], signal.SIGTERM)


@pytest.mark.parametrize(
    ("start_worker", "fault"),
    [
        (Cluster.start_worker, killed),
        *((Cluster.start_remote_worker, fault) for fault in (killed, killed_and_restarted, stopped)),
    ],
)
def test_runs_of_one_order_key_never_overlap(
    cluster: Cluster,
    tmp_path: Path,
    start_worker: Callable[[Cluster, str], object],
    fault: Callable[[Cluster, str], None],
) -> None:
    # Given a follower whose worker runs the first of three ordered tasks, and an idle worker on another node
    victim, other = (node.name for node in cluster.client.nodes() if not node.is_leader)
    start_worker(cluster, victim)
    cluster.until_worker_of(victim)
    with Client(cluster.apis[cluster.names.index(victim)]) as client:  # the other nodes may not know the handler yet
        ordered = client.options(order_key="account")
        keys = [ordered.submit("step", str(tmp_path), number).key for number in range(3)]
    runs = tmp_path / "runs"
    until(lambda: runs.exists() and runs.read_text(), "the first task did not start", WITHIN_S)
    start_worker(cluster, other)
    cluster.until_worker_of(other)
    # When
    fault(cluster, victim)
    for key in keys:
        cluster.client.result(key, WITHIN_S)
    # Then the first run wrote its last line before the second run began
    first_pid = int(runs.read_text().split()[0].partition(":")[2])
    until(lambda: not is_alive(first_pid), "the first run did not stop", WITHIN_S)
    lines = runs.read_text().split()
    assert [run for run, _ in groupby(line.partition(":")[0] for line in lines)] == ["0.1", "0.2", "1.1", "2.1"]
