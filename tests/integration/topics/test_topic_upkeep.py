"""Tests topic setup at startup: retention after a Kafka outage, and the partition count."""

import logging
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from confluent_kafka.admin import AdminClient

from quorate.cluster.chaos.injection.proxy import Proxy
from quorate.cluster.kafka.topics.topic_admin import ensure_topics, set_retention
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.topics.topic_upkeep import adjust_topics
from quorate.cluster.values.log.topics import PARTITIONS, dead_topic, keyed_topics, results_topic, tasks_topic
from quorate.cluster.values.settings import NodeSettings
from tests.clusters import Clusters
from tests.integration.guarantees.test_results import Reader
from tests.integration.topics.test_topics import settings_of
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]
WITHIN_S = 60.0


def test_retention_is_set_when_kafka_is_back(kafka, topic_prefix, tmp_path, caplog):
    caplog.set_level(logging.INFO)
    topics = [dead_topic(topic_prefix), results_topic(topic_prefix)]
    ensure_topics(kafka, keyed_topics(topic_prefix))

    def wrong():
        return [topic for topic in topics if settings_of(kafka, topic)["retention.ms"] == "777000"]

    for topic in topics:
        assert set_retention(kafka, topic, 777.0, 60.0) is None
    until(lambda: wrong() == topics, "the topics are as somebody else made them", WITHIN_S)
    away, listen = free_addresses(2)
    settings = NodeSettings(listen=listen, kafka=away, data_dir=tmp_path, prefix=topic_prefix, history_mb=0)
    stopping = threading.Event()

    with ThreadPoolExecutor(1) as node, ExitStack() as ended:
        ended.callback(stopping.set)
        adjusted = node.submit(adjust_topics, settings, lambda: 1, stopping)
        producer = TaskProducer(kafka, acks="all", name="test")
        ended.callback(producer.stop)
        ended.callback(Reader(away, topic_prefix, producer, tmp_path, first_unissued_key=0).results.stop)
        failures = ("topics_not_looked_at", "results_not_read_yet")
        until(lambda: all(word in caplog.text for word in failures), "both have tried in vain", WITHIN_S)

        ended.enter_context(Proxy({away: kafka}, source=lambda _: "node"))
        adjusted.result(WITHIN_S)
        until(lambda: not wrong(), "both topics have their retention", WITHIN_S)


def test_a_non_voting_node_that_creates_the_topics_does_not_count_itself_as_a_voter(
    kafka, topic_prefix, clusters: Clusters
) -> None:
    cluster = clusters.plan(4, ("tests.integration.dispatch.ordered_handlers",), prefix=topic_prefix, voters=3)
    admin, topic = AdminClient({"bootstrap.servers": kafka, "log_level": 0}), tasks_topic(topic_prefix)

    def partitions() -> int:
        found = admin.list_topics(timeout=30).topics.get(topic)
        return 0 if found is None else len(found.partitions)

    cluster.start_node(cluster.plan()["nodes"][3]["name"])
    until(lambda: partitions() > 0, "the task topic exists")
    assert partitions() == PARTITIONS
