"""Retries Kafka requests while a partition leader or group coordinator is moving.

After a broker starts or fails, or a topic is created, a broker may briefly answer that it is not the leader or
coordinator. The client library finds the right broker in the meantime.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

RETRY_DELAY_S = 0.1
# The errors that are retriable because the client's or the broker's metadata is out of date.
STALE_METADATA = frozenset(
    (
        KafkaError.NOT_COORDINATOR,
        KafkaError.COORDINATOR_NOT_AVAILABLE,
        KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
        KafkaError.LEADER_NOT_AVAILABLE,
        KafkaError.NOT_LEADER_FOR_PARTITION,
        KafkaError.UNKNOWN_LEADER_EPOCH,
        KafkaError.FENCED_LEADER_EPOCH,
        KafkaError.OFFSET_NOT_AVAILABLE,
        KafkaError.UNKNOWN_TOPIC_OR_PART,
        KafkaError._UNKNOWN_PARTITION,
        KafkaError._DESTROY_BROKER,  # the client has dropped the broker to which it had sent the request
    )
)

Answer = TypeVar("Answer")


def retry_on_stale_metadata(ask: Callable[[float], Answer], timeout_s: float) -> Answer:
    """Return `ask(seconds_left)`, retrying errors in `STALE_METADATA`. Raises `KafkaException` on other errors or a timeout."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return ask(max(0.0, deadline - time.monotonic()))
        except KafkaException as error:
            if error.args[0].code() not in STALE_METADATA or time.monotonic() + RETRY_DELAY_S > deadline:
                raise
            time.sleep(RETRY_DELAY_S)


def watermarks_of(consumer: Consumer, part: TopicPartition, timeout_s: float) -> tuple[int, int]:
    """Return the low and high watermarks of a partition. Raises `KafkaException`."""
    return retry_on_stale_metadata(lambda left_s: consumer.get_watermark_offsets(part, timeout=left_s), timeout_s)
