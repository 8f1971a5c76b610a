"""Estimates how many brokers Kafka has when all are up. Its metadata lists only those that are running."""

from __future__ import annotations

from concurrent.futures import Future
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType  # type: ignore[attr-defined]

from quorate.cluster.values.configuration.kafka_access import KafkaAccess

REPLICAS_MAX = 3
OFFSETS_TOPIC = "__consumer_offsets"
DEFAULT_REPLICAS = "default.replication.factor"
TIMEOUT_S = 2.0


def wanted_replicas(kafka: KafkaAccess | str, admin: AdminClient, metadata: Any) -> int:
    """Return the replication factor of Quorate's topics: one replica for each broker, running or not, up to three."""
    known = max(len(metadata.brokers), len(set(KafkaAccess.of(kafka).addresses.split(","))))
    # One bootstrap address may stand for many brokers.
    return min(REPLICAS_MAX, known if known >= REPLICAS_MAX else max(known, expected_brokers(admin, metadata)))


def expected_brokers(admin: AdminClient, metadata: Any) -> int:
    """Return a lower bound from the replicas of Kafka's own topic and from its defaults, or 0 if ACLs hide both."""
    return max(_assigned_brokers(admin), _default_replicas(admin, metadata))


def _assigned_brokers(admin: AdminClient) -> int:
    """Count the brokers that hold consumer offsets. The topic exists once any consumer group has been used."""
    try:
        topic = admin.list_topics(OFFSETS_TOPIC, timeout=TIMEOUT_S).topics.get(OFFSETS_TOPIC)
    except KafkaException:
        return 0
    return 0 if topic is None else len({broker for part in topic.partitions.values() for broker in part.replicas})


def _default_replicas(admin: AdminClient, metadata: Any) -> int:
    if metadata.controller_id not in metadata.brokers:  # librdkafka's mock broker, which describes no settings
        return 0
    resource = ConfigResource(ResourceType.BROKER, str(metadata.controller_id))
    answer: Future[Any] = admin.describe_configs([resource], request_timeout=TIMEOUT_S)[resource]
    try:
        # `result()` would raise the error, creating a reference cycle that keeps the admin client's threads alive.
        entry = None if answer.exception(TIMEOUT_S) else answer.result().get(DEFAULT_REPLICAS)
    except TimeoutError:
        return 0
    return int(entry.value) if entry is not None and str(entry.value).isdecimal() else 0
