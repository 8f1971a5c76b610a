"""Deletes records from Kafka and waits until they are gone, which a node never needs to do."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from tests.waiting import WITHIN_S, until


def delete_below(kafka: KafkaAccess | str, offsets: Mapping[tuple[str, int], int]) -> None:
    """Delete the records of each (topic, partition) below its offset, and wait for the result."""
    deleter = RecordDeleter(kafka)
    until(lambda: deleter.knows_leaders(offsets, WITHIN_S), "the partitions have leaders")
    for future in deleter.start(offsets, WITHIN_S).values():
        future.result(WITHIN_S)
