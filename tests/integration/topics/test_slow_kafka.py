"""A Kafka that is far away, busy or large takes its time to list the topics, and is not taken for absent."""

import pytest

from quorate.cluster.chaos.injection.network import PROXY_HOST, Direction, Network
from quorate.cluster.chaos.injection.proxy import Rule
from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter, ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.free_ports import free_addresses
from tests.integration.limits.test_steering import until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(240)]
TOPIC = "slow.dead"
WITHIN_S = 40.0


@pytest.fixture(scope="module")
def ways(kafka_parts, tmp_path_factory):
    """To one broker: the direct one, and one on which each answer is late."""
    broker = DevBroker(tmp_path_factory.mktemp("slow"), listeners={"FAR": "PLAINTEXT"}, listeners_dialled_at=PROXY_HOST)
    far, [peer] = broker.address_of("FAR"), free_addresses(1)
    try:
        ensure_topics(broker.start(), [TOPIC], timeout_s=WITHIN_S)
        with Network({"node": peer}, {"node": [far]}) as network:
            network.disrupt(["node"], Direction.FROM_KAFKA, Rule(delay_s=0.6))
            yield broker.bootstrap, far
    finally:
        broker.stop()


def test_a_node_finds_it(ways):
    _, far = ways
    _, metadata = connect(far, WITHIN_S)
    assert len(metadata.brokers) == 1


def test_what_is_done_with_is_deleted(ways):
    near, far = ways
    producer = TaskProducer(near, acks="all", name="test")
    assert producer.produce_many([(TOPIC, b"key", b"x")], timeout_s=WITHIN_S) == [None]
    producer.stop()
    topic, deleter = TopicEnds(near, [TOPIC]), RecordDeleter(far)
    ends = topic.read(WITHIN_S)

    def is_deleted():
        deleter.delete_below(ends)
        return topic.begins(WITHIN_S) == ends

    until(is_deleted, "the record is deleted", WITHIN_S)
