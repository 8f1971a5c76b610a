"""Questions to Kafka that are asked again while who has to answer them is moving (shell).

A broker that has just started, has just lost a neighbour or was just given a new topic says for a moment that it is not, not yet or no
longer the leader or the coordinator. That is no failure: the library finds the right one meanwhile.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

AGAIN_S = 0.1
# What Kafka's protocol calls retriable because the metadata of the one who asks, or of the one who is asked, is behind.
MOVES = frozenset(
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
    )
)

Answer = TypeVar("Answer")


def ask_while_it_moves(ask: Callable[[float], Answer], timeout_s: float) -> Answer:
    """What `ask` returns; it is told how many seconds are left. Raises its `KafkaException` when that is no move, or the time is over."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return ask(max(0.0, deadline - time.monotonic()))
        except KafkaException as error:
            if error.args[0].code() not in MOVES or time.monotonic() + AGAIN_S > deadline:
                raise
            time.sleep(AGAIN_S)


def stands_between(consumer: Consumer, part: TopicPartition, timeout_s: float) -> tuple[int, int]:
    """The first offset of a partition and the one after its last. Raises `KafkaException`."""
    return ask_while_it_moves(lambda left_s: consumer.get_watermark_offsets(part, timeout=left_s), timeout_s)
