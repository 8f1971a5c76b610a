"""Every node reports the due time of a delayed task, also after a restart of all nodes and the broker."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.task import TaskState, TaskStatus
from tests.clusters import Cluster, Clusters

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.delays.delayed_handlers", "tests.integration.guarantees.result_handlers")
WITHIN_S = 60.0


def told_by_all(cluster: Cluster, keys: list[int], states: list[TaskState]) -> list[TaskStatus]:
    """Query each node separately until all report these states, and return the statuses."""
    deadline = time.monotonic() + WITHIN_S
    while True:
        told = []
        for node in cluster.describe()["nodes"]:
            with Client(node["api"], timeout_s=WITHIN_S) as client:
                told.append(client.statuses(keys))
        if all([one.state for one in each] == states for each in told):
            assert told == [told[0]] * 3
            return told[0]
        assert time.monotonic() < deadline, told


def test_every_node_reports_due_times_after_a_full_restart(
    broker: DevBroker, tmp_path: Path, clusters: Clusters
) -> None:
    # Given a task for each `when_due` mode, a retrying task, an unused key, and a task that is due soon
    cluster = clusters.start(3, HANDLERS, kafka=broker.bootstrap)
    addresses = cluster.addresses
    at, file = datetime.now(UTC) + timedelta(days=200), tmp_path / "runs"
    with Client(addresses, timeout_s=WITHIN_S) as client:
        run = client.submit("note", "", 0, at=at).key
        requeue = client.submit("note", "", 0, delay_s=3600, when_due="requeue").key
        again = client.submit("later", str(tmp_path)).key
        nothing = client.reserve(1)[0]
        soon = client.submit("note", str(file), 0, delay_s=16).key
    keys = [run, requeue, again, nothing]
    states = [TaskState.DELAYED, TaskState.DELAYED, TaskState.RETRYING, TaskState.WAITING]
    # Then
    before = told_by_all(cluster, keys, states)
    assert [one.when_due for one in before] == ["run", "requeue", "requeue", ""]
    assert 0 <= before[0].due_ms / 1000 - at.timestamp() < 0.002
    assert 3500 < before[1].due_ms / 1000 - time.time() <= 3600
    assert 500 < before[2].due_ms / 1000 - time.time() <= 600
    # When all nodes and the broker restart
    due_s = told_by_all(cluster, [soon], [TaskState.DELAYED])[0].due_ms / 1000
    cluster.down()
    broker.stop()
    broker.start()
    cluster.up()
    # Then
    assert told_by_all(cluster, keys, states) == before
    with Client(addresses, timeout_s=WITHIN_S) as client:
        client.wait([soon], WITHIN_S)
    [begun] = file.read_text().splitlines()
    assert float(begun.split()[0]) >= due_s
