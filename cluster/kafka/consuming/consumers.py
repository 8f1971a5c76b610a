"""Creates the Kafka consumers that read assigned partitions and never join their group."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from typing import Any

from confluent_kafka import Consumer, Message

from quorate.cluster.kafka.access.clients import QUIET, new_consumer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess

PROPERTIES = QUIET | {
    "auto.offset.reset": "error",  # report a truncated log instead of silently continuing somewhere else
    "enable.auto.commit": False,
    "enable.auto.offset.store": False,
    "session.timeout.ms": 6_000,  # without membership, this only limits how long a commit waits for a coordinator
    "reconnect.backoff.max.ms": 1_000,
    "fetch.error.backoff.ms": 100,
    "fetch.queue.backoff.ms": 5,  # after a full read-ahead; the default of a second lets the consumer run dry
}


def assigned_consumer(kafka: KafkaAccess | str, group: str, properties: Mapping[str, Any] | None = None) -> Consumer:
    """Return a consumer for use with `assign`, whose offsets belong to `group`. `properties` override the defaults."""
    return new_consumer(kafka, group, {**PROPERTIES, **(properties or {})})


def retire(consumer: Consumer, kafka: KafkaAccess | str) -> None:
    """Close a consumer with outdated credentials, without waiting. Its callbacks then run on another thread.

    `close` blocks for as long as a commit is outstanding and Kafka refuses the login. A new password lets the commit
    end. The client library cannot change other credentials, so such a consumer may remain until the process exits.
    """
    access = KafkaAccess.of(kafka)
    if access.get("sasl.password"):
        consumer.set_sasl_credentials(access.get("sasl.username"), access.get("sasl.password"))
    threading.Thread(target=consumer.close, name="retired-consumer", daemon=True).start()


def record_position(message: Message) -> tuple[str, int, int]:
    """Return the topic, partition and offset of a record. The library's types allow None, which only errors have."""
    topic, partition, offset = message.topic(), message.partition(), message.offset()
    if topic is None or partition is None or offset is None:
        raise ValueError("a message without a topic, partition or offset is an error event, not a record")
    return topic, partition, offset
