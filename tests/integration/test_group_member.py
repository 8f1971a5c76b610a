"""A reader whose client does not find back into its group gets a new one. In chaos seed 425635 no delayed task ran any more."""

import time

import pytest
from confluent_kafka import Consumer

from quorate.cluster.chaos.network import PROXY_HOST, Network, Way
from quorate.cluster.chaos.proxy import Rule
from quorate.cluster.kafka.group_member import GroupMember
from quorate.cluster.kafka.renewable_consumer import renewable
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.free_ports import free_addresses
from tests.integration.test_steering import until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(240)]
TOPIC = "member.dead"
OUTSIDE_S = 2.0
WITHIN_S = 70.0


def test_a_client_is_kept_inside_its_group_and_replaced_when_it_stays_outside(kafka_parts, tmp_path, request):
    broker = DevBroker(tmp_path, listeners={"FAR": "PLAINTEXT"}, listeners_dialled_at=PROXY_HOST)
    request.addfinalizer(broker.stop)
    ensure_topics(broker.start(), [TOPIC], timeout_s=WITHIN_S)
    far, [peer] = broker.address_of("FAR"), free_addresses(1)
    properties = {"bootstrap.servers": far, "group.id": TOPIC, "session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
    admitted, failures = [], []

    with Network({"node": peer}, {"node": [far]}) as network:
        consumer = renewable(lambda: Consumer(properties))
        member = GroupMember(
            "test",
            consumer,
            [TOPIC],
            step=lambda: consumer.poll(0.1),
            assigned=lambda client, _: admitted.append(client),
            revoked=lambda *_: None,
            lost=lambda *_: None,
            failed=failures.append,
            outside_s=OUTSIDE_S,
        )
        member.start()
        request.addfinalizer(member.stop)
        until(lambda: admitted, "it is in its group", WITHIN_S)
        time.sleep(1.5 * OUTSIDE_S)  # nothing is to happen
        assert consumer.current is admitted[0]

        # When this client reaches no broker ever again, and a new one would
        properties["bootstrap.servers"] = broker.bootstrap
        network.strike(["node"], Way.KAFKA, Rule(cut=True))

        until(lambda: admitted[-1] is not admitted[0], "a new client is in the group", WITHIN_S)
        assert failures == []
