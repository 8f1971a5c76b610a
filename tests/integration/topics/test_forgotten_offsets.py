"""A cluster that rested for longer than Kafka keeps the offsets of groups without members."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.log.topics import tasks_topic

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.timeout(300)]

DONE = 20_000
FORGOTTEN = {"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "2000"}
SOON_S = 20.0


def test_new_work_starts_within_seconds_and_nothing_runs_again(
    kafka_parts: None, tmp_path: Path, topic_prefix: str
) -> None:
    broker = DevBroker(tmp_path / "broker", properties=FORGOTTEN)
    kafka = broker.start()
    effects = tmp_path / "effects"
    effects.mkdir()

    def cluster() -> LocalCluster:
        return LocalCluster(
            tmp_path / "cluster",
            1,
            ("tests.integration.failed_tasks.settled_handlers",),
            kafka=kafka,
            prefix=topic_prefix,
        )

    try:
        # Given tasks that are done, and a group that is forgotten
        before = cluster()
        [node] = before.up()["nodes"]
        with Client(node["api"], timeout_s=60) as client:
            client.wait([one.key for one in client.submit_many("works", [(str(effects),)] * DONE)], 120)
        before.down()
        topic = tasks_topic(topic_prefix)
        lag, deadline = LagReader(kafka, topic, [topic]), time.monotonic() + 120
        while sum(lag.read().values()) < DONE:
            assert time.monotonic() < deadline, "Kafka never forgot the group"
            time.sleep(1)
        lag.close()
        for file in effects.iterdir():
            file.unlink()
        # When
        after = cluster()
        [node] = after.up()["nodes"]
        try:
            with Client(node["api"], timeout_s=60) as client:
                key = client.submit("works", str(effects)).result(SOON_S)
                # Then
                assert [file.name for file in effects.iterdir()] == [str(key)]
        finally:
            after.down()
    finally:
        broker.stop()
