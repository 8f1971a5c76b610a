"""The consumer of the delay tiers, against librdkafka's mock broker, which can return any error."""

from __future__ import annotations

import time
from contextlib import closing

from confluent_kafka import KafkaError

from quorate.cluster.node.delays.tier_consumer import TierConsumer
from quorate.cluster.values.log.topics import delay_topic
from tests.integration.dispatch.scanned_log import WITHIN_S, store
from tests.mock_kafka import OFFSET_FETCH, MockKafka


def test_reading_starts_although_the_first_queries_for_committed_offsets_fail() -> None:
    """Kafka answers this way while a group's coordinator moves to another broker."""
    topic = delay_topic("shop", None)
    with MockKafka() as kafka, closing(TierConsumer(kafka.address, "shop", "test")) as consumer:
        kafka.make_topic(topic)
        store(kafka.address, topic, [1, 2])
        kafka.fail_next(OFFSET_FETCH, KafkaError.NOT_COORDINATOR, KafkaError.NOT_COORDINATOR)

        consumer.assign([(topic, 0)])

        offsets, deadline = [], time.monotonic() + WITHIN_S
        while len(offsets) < 2 and time.monotonic() < deadline:
            if (first := consumer.poll(0.1)) is not None:
                offsets += [record.offset() for record in consumer.records(first)]
        assert offsets == [0, 1]
