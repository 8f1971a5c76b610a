"""A broker that is slow to return metadata, because it is distant, busy or large, is not treated as unavailable."""

from contextlib import closing

import pytest

from quorate.cluster.chaos.injection.network import PROXY_HOST, Direction, Network
from quorate.cluster.chaos.injection.proxy import Rule
from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter, ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.delays.tier_consumer import TierConsumer
from quorate.cluster.values.log.topics import delay_topics
from tests.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]
PREFIX = "slow"
TOPIC = f"{PREFIX}.dead"
WITHIN_S = 40.0


@pytest.fixture(scope="module")
def ways(kafka_parts, tmp_path_factory):
    """Yield two addresses of one broker: a direct one, and one that delays every response."""
    broker = DevBroker(tmp_path_factory.mktemp("slow"), listeners={"FAR": "PLAINTEXT"}, listeners_dialled_at=PROXY_HOST)
    far, [peer] = broker.address_of("FAR"), free_addresses(1)
    try:
        ensure_topics(broker.start(), [TOPIC, *delay_topics(PREFIX)], timeout_s=WITHIN_S)
        with Network({"node": peer}, {"node": [far]}) as network:
            network.disrupt(["node"], Direction.FROM_KAFKA, Rule(delay_s=1.2))
            yield broker.bootstrap, far
    finally:
        broker.stop()


def test_connect_succeeds_with_a_slow_broker(ways):
    _, far = ways
    _, metadata = connect(far, WITHIN_S)
    assert len(metadata.brokers) == 1


def test_records_are_deleted_with_a_slow_broker(ways):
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


def test_the_partitions_of_delayed_tasks_are_found_with_a_slow_broker(ways):
    _, far = ways
    with closing(TierConsumer(far, PREFIX, "test")) as consumer:
        until(consumer.refresh_counts, "the partitions are counted", WITHIN_S)
        assert consumer.counts.keys() == set(delay_topics(PREFIX))
