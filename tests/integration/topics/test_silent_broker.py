"""A broker stops answering without closing its connections, as when its machine loses power."""

import os
import signal
from contextlib import closing, suppress

import pytest

from quorate import Unavailable
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.dev_broker import DevBroker
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

TOPIC = "silent.tasks"
LIBRARY_TIMEOUT_S = 60.0  # librdkafka's default, before which it would not notice the silence


def test_clients_move_to_the_remaining_broker(kafka_parts, tmp_path):
    alive = DevBroker(tmp_path / "alive")
    silent = DevBroker(tmp_path / "silent", joins=alive)
    records = [(TOPIC, bytes([number]), b"value") for number in range(50)]
    try:
        kafka = f"{alive.start(120)},{silent.start(120)}"
        ensure_topics(kafka, [TOPIC])
        producer = TaskProducer(kafka, acks="all", name="test")
        with closing(TopicEnds(kafka, [TOPIC])) as ends:

            def can_write_and_read():
                with suppress(Unavailable):
                    return bool(ends.read(3.0)) and not any(producer.produce_many(records, timeout_s=3.0))

            until(can_write_and_read, "both brokers serve the topic", LIBRARY_TIMEOUT_S)
            os.kill(silent.pid, signal.SIGSTOP)
            until(can_write_and_read, "the clients have left the silent broker", 0.9 * LIBRARY_TIMEOUT_S)
        producer.stop(0.1)
    finally:
        silent.kill()
        alive.kill()
