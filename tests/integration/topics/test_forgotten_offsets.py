"""Tests a cluster that was stopped for longer than Kafka retains the offsets of an empty consumer group."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.log.topics import tasks_topic
from tests.waiting import until_finished

pytestmark = [pytest.mark.slow, pytest.mark.timeout(480)]

DONE = 20_000
FORGOTTEN = {"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "2000"}
SOON_S = 20.0


def test_after_offsets_expire_new_tasks_start_promptly_and_none_reruns(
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
        # Given finished tasks, and a consumer group whose offsets have expired
        before = cluster()
        [node] = before.up()["nodes"]
        try:
            with Client(node["api"], timeout_s=60) as client:
                until_finished(client, client.submit_many("works", [(str(effects),)] * DONE).keys)
        finally:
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
