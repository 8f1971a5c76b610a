"""Finds the keys of all tasks that would be read again if all nodes died now."""

from __future__ import annotations

from pyroaring import BitMap64

from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.log.topics import delay_topics, tasks_topic


def uncommitted_keys(kafka: KafkaAccess | str, prefix: str, timeout_s: float) -> BitMap64:
    """Return the keys. `timeout_s` applies to each request. Raises `Unavailable` unless every record was read."""
    with OpenRecords.of_cluster(kafka, prefix, timeout_s, delayed=True) as records:
        if unknown := {tasks_topic(prefix), *delay_topics(prefix)} - {topic for topic, _ in records.spans}:
            raise Unavailable(f"Kafka has no partition metadata for {min(unknown)}")
        messages = (message for _, batch in records.batches() for message in batch)
        keys = BitMap64(int.from_bytes((message.key() or b"")[:8], "big") for message in messages)
        if records.records_read != records.total:
            raise Unavailable("records were deleted while they were being read: try again")
        return keys
