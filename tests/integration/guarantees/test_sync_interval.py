"""With `--sync interval`, offsets are committed after the ledger is flushed, so killing all nodes loses no marks."""

from __future__ import annotations

import os
import signal
from contextlib import closing
from pathlib import Path

import psutil
import pytest
from confluent_kafka import Consumer, TopicPartition

from quorate.cluster.client.client import Client
from quorate.cluster.values.log.topics import PARTITIONS, tasks_topic
from quorate.cluster.values.task import TaskState
from tests.clusters import Clusters
from tests.integration.dispatch.spread_submits import submit_spread
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.failed_tasks.doubted_handlers",)
WITHIN_S = 60.0
TASKS = 60


def is_alive(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def committed(kafka: str, prefix: str) -> int:
    """Return the sum of the task topic's committed offsets."""
    topic = tasks_topic(prefix)
    with closing(Consumer({"bootstrap.servers": kafka, "group.id": topic})) as reader:
        parts = [TopicPartition(topic, number) for number in range(PARTITIONS)]
        return sum(max(place.offset, 0) for place in reader.committed(parts, timeout=10))


def stored(kafka: str, prefix: str) -> int:
    """Return the number of records in the task topic, including checkpoints."""
    topic = tasks_topic(prefix)
    with closing(Consumer({"bootstrap.servers": kafka, "group.id": topic})) as reader:
        parts = [TopicPartition(topic, number) for number in range(PARTITIONS)]
        return sum(reader.get_watermark_offsets(part, timeout=10)[1] for part in parts)


def test_committed_tasks_stay_done_after_all_nodes_are_killed(
    tmp_path: Path, kafka: str, monkeypatch: pytest.MonkeyPatch, clusters: Clusters
) -> None:
    # Given
    monkeypatch.setenv("QUORATE_SYNC", "interval")
    cluster = clusters.plan(3, HANDLERS)
    lines = tmp_path / "lines"
    lines.mkdir()
    nodes = cluster.up()["nodes"]
    with Client(cluster.addresses) as client:
        # When
        calls = [(str(lines),)] * TASKS
        keys = [
            handle.key
            for handler in ("once", "at_least_once", "at_most_once")
            for handle in submit_spread(client, handler, calls)
        ]
        client.wait(keys, WITHIN_S)
        # Then
        until(
            lambda: len(keys) <= committed(kafka, cluster.prefix) == stored(kafka, cluster.prefix),
            "all offsets are committed",
        )
        # When
        for node in nodes:
            os.kill(node["pid"], signal.SIGKILL)
        until(lambda: not any(is_alive(node["pid"]) for node in nodes), "all are dead")
    cluster.up()
    # Then
    with Client(cluster.addresses) as client:
        until(lambda: all(view.ready for view in client.nodes()), "all are back")
        assert {one.state for one in client.statuses(keys)} == {TaskState.DONE}
    assert {len((lines / str(key)).read_text().split()) for key in keys} == {1}
