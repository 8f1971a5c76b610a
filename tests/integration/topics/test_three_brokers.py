"""Tests a cluster on three brokers: topic replication, and the permanent loss of one broker."""

from __future__ import annotations

import json
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.kafka.access.clients import new_admin
from quorate.cluster.kafka.topics import topic_admin
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.topics.topic_survey import survey
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.log.topics import all_topics, tasks_topic
from tests import commands
from tests.clusters import Clusters
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

TASKS = 1_500
WITHIN_S = 120.0
OF_THREE = {f"{name}.replication.factor": "3" for name in ("default", "offsets.topic", "transaction.state.log")}


class Trio:
    def __init__(self, folder: Path) -> None:
        first = DevBroker(folder / "b1", properties=OF_THREE)
        self.brokers = [first, *(DevBroker(folder / name, properties=OF_THREE, joins=first) for name in ("b2", "b3"))]
        self.address = ",".join(broker.bootstrap for broker in self.brokers)

    def stop(self) -> None:
        for broker in reversed(self.brokers):
            broker.stop()


@pytest.fixture
def trio(kafka_parts: None, tmp_path: Path) -> Iterator[Trio]:
    made = Trio(tmp_path)
    yield made
    made.stop()


def test_no_topic_is_created_while_brokers_are_missing_and_one_with_too_few_replicas_gets_its_repair(
    trio: Trio, topic_prefix: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    first, *others = trio.brokers
    first.start()
    monkeypatch.setattr(topic_admin, "BROKERS_WITHIN_S", 0.2)
    with pytest.raises(Unavailable, match="needs 3 replicas and only 1"):
        ensure_topics(first.bootstrap, all_topics(topic_prefix))  # one bootstrap address, as with Strimzi
    assert all(one.is_missing for one in survey(first.bootstrap, topic_prefix, nodes=3))
    admin, single = new_admin(first.bootstrap), tasks_topic(topic_prefix)
    admin.create_topics([topic_admin.new_topic(single, brokers=1, nodes=3)])[single].result(WITHIN_S)

    def start_others() -> None:
        for broker in others:
            broker.start()

    monkeypatch.setattr(topic_admin, "BROKERS_WITHIN_S", WITHIN_S)  # a busy machine starts two brokers slowly
    later = threading.Thread(target=start_others)
    later.start()
    ensure_topics(first.bootstrap, all_topics(topic_prefix))
    later.join()

    def lacking() -> list[str]:
        return [one.topic for one in survey(trio.address, topic_prefix, nodes=3) if one.copies != 3]

    assert lacking() == [single]
    words = "topics", "--kafka", trio.address, "--prefix", topic_prefix
    assert "3 replicas" in commands.output_of(*words, status=1)
    write_plan, reassign = commands.output_of(*words, "--commands").splitlines()[:2]
    subprocess.run(write_plan, shell=True, cwd=tmp_path, check=True)
    assert reassign.startswith("kafka-reassign-partitions.sh ")
    plan = json.loads((tmp_path / reassign.split()[-1]).read_text())["partitions"]
    assert [(one["topic"], one["partition"], len(set(one["replicas"]))) for one in plan] == [
        (single, n, 3) for n in range(6)
    ]
    assert len({one["replicas"][0] for one in plan}) == 1  # the broker that has the data stays the leader


@pytest.mark.alone
def test_no_task_is_lost_when_a_broker_dies(trio: Trio, tmp_path: Path, clusters: Clusters) -> None:
    for broker in trio.brokers:
        broker.start()
    effects = tmp_path / "effects"
    effects.mkdir()
    cluster = clusters.start(3, ("tests.integration.failed_tasks.settled_handlers",), kafka=trio.address)
    client = cluster.client
    # When one dies while tasks are submitted and run
    keys = [one.key for one in client.submit_many("works", [(str(effects),)] * (TASKS // 2))]
    trio.brokers[1].kill()
    keys += [one.key for one in client.submit_many("works", [(str(effects),)] * (TASKS - TASKS // 2))]
    # Then
    until(lambda: set(keys) <= {int(file.name) for file in effects.iterdir()}, "every task has run", WITHIN_S)
