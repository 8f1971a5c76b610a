"""Tests a cluster on three brokers: topic replication, and the permanent loss of one broker."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.kafka.topics import topic_admin
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.topics.topic_survey import survey
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.log.topics import all_topics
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


def test_topics_get_three_replicas_even_if_one_broker_starts_first(
    trio: Trio, topic_prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(topic_admin, "BROKERS_WITHIN_S", WITHIN_S)  # a busy machine starts two brokers slowly
    first, *others = trio.brokers
    first.start()

    def start_others() -> None:
        for broker in others:
            broker.start()

    later = threading.Thread(target=start_others)
    later.start()
    ensure_topics(first.bootstrap, all_topics(topic_prefix))  # one bootstrap address, as with Strimzi
    later.join()
    assert {one.copies for one in survey(trio.address, topic_prefix, nodes=3)} == {3}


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
