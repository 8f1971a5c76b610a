"""Deletes records from Kafka and waits until they are gone, which a node never needs to do."""

from __future__ import annotations

import time
from collections.abc import Mapping

from confluent_kafka import KafkaException

from quorate.cluster.kafka.topics.topic_admin import METADATA_POLL_S, RecordDeleter
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable


def delete_below(kafka: KafkaAccess | str, offsets: Mapping[tuple[str, int], int], *, timeout_s: float = 8.0) -> None:
    """Delete the records of each (topic, partition) below its offset, and wait for the result. Raises `Unavailable`."""
    deleter = RecordDeleter(kafka)
    deadline = time.monotonic() + timeout_s
    while not deleter.knows_leaders(offsets, deadline - time.monotonic()):
        if time.monotonic() + METADATA_POLL_S > deadline:
            raise Unavailable("records were not deleted: their partitions have no leader in Kafka")
        time.sleep(METADATA_POLL_S)
    for part, future in deleter.start(offsets, deadline - time.monotonic()).items():
        try:
            future.result(max(0.0, deadline - time.monotonic()))
        except (KafkaException, TimeoutError) as error:
            raise Unavailable(
                f"records of {part.topic} below offset {part.offset} were not deleted: {error}"
            ) from error
