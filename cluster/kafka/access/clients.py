"""Creates Kafka's producers, consumers and admin clients, and translates their errors."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from confluent_kafka import Consumer, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient

from quorate.cluster.kafka.access import client_disposal
from quorate.cluster.kafka.access.token_function import with_tokens
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable

# For clients that stay open. Log level 2 limits the client library to critical messages.
QUIET = {"log_level": 2, "topic.metadata.refresh.interval.ms": 30_000}
BATCH_RECORDS = 2_000


def new_consumer(kafka: KafkaAccess | str, group: str, properties: Mapping[str, Any]) -> Consumer:
    """Return a consumer that never joins `group`, and commits nothing by itself. It is silent by default."""
    own = {"group.id": group, "enable.auto.commit": False, "log_level": 0, **properties}
    return client_disposal.Consumer(with_tokens(KafkaAccess.of(kafka).consumer(own)))


def new_admin(kafka: KafkaAccess | str, properties: Mapping[str, Any] | None = None) -> AdminClient:
    """Return an admin client whose metadata requests create no topics. It is silent by default."""
    own = {"log_level": 0, "allow.auto.create.topics": False, **(properties or {})}
    return client_disposal.AdminClient(with_tokens(KafkaAccess.of(kafka).client(own)))


def new_producer(kafka: KafkaAccess, properties: Mapping[str, Any], fixed: Mapping[str, Any] | None = None) -> Producer:
    """Return a producer. The operator's properties override `properties`, but not `fixed`."""
    return client_disposal.Producer(with_tokens({**kafka.client(properties), **(fixed or {})}))


def next_messages(consumer: Consumer, timeout_s: float) -> list[Message]:
    """Wait for one message, and return it together with those that have already arrived."""
    first = consumer.poll(timeout_s)  # `consume` with a timeout would wait for a full batch
    return [] if first is None else [first, *consumer.consume(BATCH_RECORDS - 1, 0)]


@contextmanager
def reading(subject: str) -> Iterator[None]:
    """Turn a `KafkaException` into an `Unavailable` that says that `subject` cannot be read."""
    try:
        yield
    except KafkaException as error:
        raise Unavailable(f"{subject} cannot be read: {error.args[0].str()}") from error
