"""A submit that is repeated while Kafka is slow joins its write in flight."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.kafka.queries.search import read_topic
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.node import Node
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import delay_topics, tasks_topic
from quorate.cluster.values.settings import NodeSettings
from tests.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]

WITHIN_S = 60.0


def records_by_key(kafka: str) -> Counter[bytes]:
    found = Counter[bytes]()
    for name in (tasks_topic("quorate"), *delay_topics("quorate")):
        found.update(record.key for record in read_topic(kafka, name, WITHIN_S))
    return found


def test_each_kind_of_submit_is_stored_once_however_often_it_is_repeated(kafka_parts: None, tmp_path: Path) -> None:
    broker, (listen, api) = DevBroker(tmp_path / "broker"), free_addresses(2)
    settings = NodeSettings(
        listen=listen,
        api=api,
        kafka=broker.bootstrap,
        kafka_properties={"socket.timeout.ms": "120000"},  # the client library would send a request again
        handlers=("tests.integration.guarantees.result_handlers",),
        data_dir=tmp_path / "node",
    )
    node = Node(settings)
    try:
        broker.start()
        node.start()
        until(lambda: not node.why_not_ready(), "the node is ready", WITHIN_S)
        plain = new_task("large", ["x", 1])
        debounced = replace(plain, debounce_key="d", delay_s=86_400.0)
        kinds = [*[plain] * 20, replace(plain, unique="u"), replace(plain, order_key="o"), debounced, debounced]
        tasks = [replace(task, key=key) for task, key in zip(kinds, node.reserve(24, timeout_s=WITHIN_S), strict=True)]

        psutil.Process(broker.pid).suspend()
        try:
            # A large and a small call use different producers.
            for call in (tasks[:20], tasks[:20], tasks[:3], *[tasks[20:21], tasks[21:22], tasks[22:]] * 3):
                assert {answer.code for answer in node.submit(call, timeout_s=0.2)} == {"unavailable"}
        finally:
            psutil.Process(broker.pid).resume()
        answers = node.submit(tasks, timeout_s=WITHIN_S)

        assert [answer.error for answer in answers] == [None] * len(tasks)
        stored = records_by_key(broker.bootstrap)
        assert [stored[encode_key(answer.key)] for answer in answers] == [1] * len(tasks)
    finally:
        node.stop(0.0)
        broker.stop()
