"""Reads the offsets that were committed to a group, without joining it."""

from __future__ import annotations

from collections.abc import Iterable

from confluent_kafka import Consumer, KafkaException, TopicPartition

from quorate.cluster.kafka.access.clients import new_consumer
from quorate.cluster.kafka.access.kafka_retry import retry_on_stale_metadata
from quorate.cluster.values.configuration.kafka_access import KafkaAccess


def offsets_client(kafka: KafkaAccess | str, group: str) -> Consumer:
    """Return a client for the offsets of a group. It subscribes to nothing."""
    return new_consumer(kafka, group, {"topic.metadata.refresh.interval.ms": -1})


def committed_offsets(consumer: Consumer, partitions: list[TopicPartition], timeout_s: float) -> list[TopicPartition]:
    """Return the offsets in this client's group, negative where there is none. Raises `KafkaException`."""
    if not partitions:
        return []
    return retry_on_stale_metadata(lambda left_s: consumer.committed(partitions, timeout=left_s), timeout_s)


def raise_partition_errors(parts: Iterable[TopicPartition]) -> None:
    """Raise `KafkaException` if a request has failed for one of its partitions."""
    for part in parts:
        if part.error is not None:
            raise KafkaException(part.error)
