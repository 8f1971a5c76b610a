"""Reads the offsets that were committed to a group, without joining it."""

from __future__ import annotations

from confluent_kafka import Consumer, TopicPartition

from quorate.cluster.kafka.access.kafka_retry import retry_on_stale_metadata
from quorate.cluster.values.configuration.kafka_access import KafkaAccess

PartitionRef = tuple[str, int]


def offsets_client(access: KafkaAccess, group: str) -> Consumer:
    """Return a client for the offsets of a group. It subscribes to nothing."""
    own = {"group.id": group, "enable.auto.commit": False, "topic.metadata.refresh.interval.ms": -1, "log_level": 0}
    return Consumer(access.consumer(own))


def committed_offsets(consumer: Consumer, partitions: list[TopicPartition], timeout_s: float) -> list[TopicPartition]:
    """Return the offsets in this client's group, negative where there is none. Raises `KafkaException`."""
    return (
        retry_on_stale_metadata(lambda left_s: consumer.committed(partitions, timeout=left_s), timeout_s)
        if partitions
        else []
    )
