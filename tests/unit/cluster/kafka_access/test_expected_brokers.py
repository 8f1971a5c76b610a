"""The number of brokers to wait for, from answers that stand in for those of Kafka's admin client."""

from __future__ import annotations

from concurrent.futures import Future
from types import SimpleNamespace
from typing import Any

import pytest
from confluent_kafka import KafkaError, KafkaException

from quorate.cluster.kafka.topics.expected_brokers import expected_brokers


@pytest.mark.parametrize(
    ("replicas", "default", "expected"),
    [([[1]], "1", 1), ([[1, 2], [2, 3]], "1", 3), ([], "3", 3), ([[1, 2, 3]], None, 3), ([], None, 0)],
)
def test_stopped_brokers_are_inferred(replicas: list[list[int]], default: str | None, expected: int) -> None:
    settings: Future[Any] = Future()
    if default is None:
        settings.set_exception(KafkaException(KafkaError(KafkaError.CLUSTER_AUTHORIZATION_FAILED)))
    else:
        settings.set_result({"default.replication.factor": SimpleNamespace(value=default)})
    offsets = SimpleNamespace(partitions={number: SimpleNamespace(replicas=one) for number, one in enumerate(replicas)})
    admin: Any = SimpleNamespace(
        list_topics=lambda topic, timeout: SimpleNamespace(topics={topic: offsets}),
        describe_configs=lambda resources, request_timeout: dict.fromkeys(resources, settings),
    )
    assert expected_brokers(admin, SimpleNamespace(controller_id=1, brokers={1: None})) == expected
