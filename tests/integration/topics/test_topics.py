"""Tests creating and repairing topics, whoever created them, and deleting committed records."""

from __future__ import annotations

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewTopic

from quorate.cluster.client.client import Client
from quorate.cluster.kafka.queries.group_offsets import offsets_client
from quorate.cluster.kafka.queries.lag import LagReader, TopicEnds
from quorate.cluster.kafka.topics.topic_admin import (
    RecordDeleter,
    add_partitions,
    ensure_topics,
    repair_topics,
    set_retention,
)
from quorate.cluster.kafka.topics.topic_rules import SEGMENT_BYTES, unmet_settings, wanted_settings
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.kafka_jars import find_java, kafka_jars
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.log.topics import all_topics, dead_topic, owner_topic, tasks_topic
from tests import commands
from tests.clusters import Clusters
from tests.waiting import until

pytestmark = [pytest.mark.timeout(90), pytest.mark.slow]


def settings_of(kafka: str, topic: str) -> dict[str, str]:
    asked = ConfigResource(ResourceType.TOPIC, topic)
    admin = AdminClient({"bootstrap.servers": kafka})
    [found] = admin.describe_configs([asked]).values()
    return {name: entry.value for name, entry in found.result(10).items()}


def test_a_topic_whose_retention_would_delete_queued_tasks_is_repaired(kafka: str, topic_prefix: str) -> None:
    # Given topics that were created with other settings
    made = [tasks_topic(topic_prefix), dead_topic(topic_prefix)]
    sized = {"retention.bytes": "1000000", "retention.ms": "60000", "cleanup.policy": "compact"}
    admin = AdminClient({"bootstrap.servers": kafka})
    for future in admin.create_topics([NewTopic(name, 1, 1, config=sized) for name in made]).values():
        future.result(20)
    until(lambda: admin.list_topics(timeout=10).topics.keys() >= set(made), "the broker has heard of them")
    # When
    repair_topics(kafka, made)
    # Then
    until(lambda: all(settings_of(kafka, name)["retention.ms"] != "60000" for name in made), "the broker has heard")
    for name in made:
        found = settings_of(kafka, name)
        assert (found["retention.bytes"], found["retention.ms"], found["cleanup.policy"]) == ("-1", "-1", "delete")
    until(lambda: not unmet_settings(wanted_settings(made[0], 1), settings_of(kafka, made[0])), "the last step is done")


def test_retention_is_set_on_a_topic_that_appears_late(kafka: str, topic_prefix: str) -> None:
    topic = f"{topic_prefix}.results"
    with ThreadPoolExecutor(1) as node:
        refusal = node.submit(set_retention, kafka, topic, 3600.0, 60.0, timeout_s=30.0)
        wait([refusal], 1.0)  # lets its first request find no topic
        ensure_topics(kafka, [topic])
        assert refusal.result() is None
    until(lambda: settings_of(kafka, topic)["retention.ms"] == "3600000", "the broker has the retention")


def test_keep_for_reports_a_topic_that_never_appears(kafka: str, topic_prefix: str) -> None:
    assert f"retention of {topic_prefix} was not set" in set_retention(kafka, topic_prefix, 3600.0, 60.0, timeout_s=0.5)


def test_the_printed_commands_create_and_repair_the_topics(kafka: str, topic_prefix: str) -> None:
    # Given only the task topic, created with other settings
    lane = tasks_topic(topic_prefix)
    admin = AdminClient({"bootstrap.servers": kafka})
    sized = {"retention.ms": "60000", "segment.bytes": str(SEGMENT_BYTES)}
    admin.create_topics([NewTopic(lane, 2, 1, config=sized)])[lane].result(20)
    until(lambda: lane in admin.list_topics(timeout=10).topics, "the broker lists the topic")
    # When
    printed = commands.output_of("topics", "--kafka", kafka, "--prefix", topic_prefix, "--commands").splitlines()
    # Then
    create = [line for line in printed if line.startswith("kafka-topics.sh") and " --create --if-not-exists " in line]
    optional = [line for line in printed if line.endswith(f" --add-config segment.bytes={SEGMENT_BYTES}")]
    [repair] = [line for line in printed if line.startswith("kafka-configs.sh") and line not in optional]
    [add] = set(printed) - {*create, *optional, repair}
    assert optional
    assert not any("segment.bytes" in line for line in create)
    assert add.split()[3:] == ["--alter", "--topic", lane, "--partitions", "6"]
    assert repair.split() == [
        *("kafka-configs.sh", "--bootstrap-server", kafka, "--alter", "--topic", lane),
        *("--add-config", "retention.ms=-1"),
    ]
    every = [*all_topics(topic_prefix), owner_topic(topic_prefix)]
    assert len(create) == len(every) - 1
    # When Kafka's own tool does it, and a node makes the others
    tool = [str(find_java()), "-XX:TieredStopAtLevel=1", "-cp", f"{kafka_jars()}/*", "kafka.admin.ConfigCommand"]
    subprocess.run([*tool, *repair.split()[1:]], check=True, capture_output=True, timeout=60)
    ensure_topics(kafka, every)
    add_partitions(kafka, [lane], nodes=3)
    # Then
    deadline = time.monotonic() + 20
    while (
        left := commands.output_of("topics", "--kafka", kafka, "--prefix", topic_prefix, "--commands")
    ) != "":  # the broker reports the change a moment later
        assert time.monotonic() < deadline, left
    shown = {
        one["topic"]: one
        for one in json.loads(commands.output_of("topics", "--kafka", kafka, "--prefix", topic_prefix, "--json"))
    }
    assert shown[lane] == {
        "topic": lane,
        "is_missing": False,
        "partitions": 6,
        "to_have": 6,
        "copies": 1,
        "copies_wanted": 1,
        "reassignment": [],
        "to_set": {},
        "unknown": "",
    }


@pytest.mark.slow  # a broker and a cluster of its own
def test_metadata_requests_do_not_auto_create_topics(topic_prefix: str, tmp_path: Path, clusters: Clusters) -> None:
    broker = DevBroker(tmp_path / "broker", properties={"auto.create.topics.enable": "true", "num.partitions": "1"})
    kafka = broker.start()
    try:
        # When the topics are inspected, and nodes start
        commands.output_of("topics", "--kafka", kafka, "--prefix", topic_prefix, "--json")
        assert [
            name for name in AdminClient({"bootstrap.servers": kafka}).list_topics(timeout=10).topics if "." in name
        ] == []
        cluster = clusters.start(2, kafka=kafka, prefix=topic_prefix)
        [node, _] = cluster.nodes
        with Client(node["api"], timeout_s=30) as client:
            client.submit("count_syntax", str(tmp_path), str(tmp_path / "counts"))
        # Then every topic has the settings that nodes require
        assert commands.output_of("topics", "--kafka", kafka, "--prefix", topic_prefix, "--commands") == ""
    finally:
        broker.stop()


def test_the_task_topic_gets_two_partitions_per_voter(kafka: str, topic_prefix: str) -> None:
    topic = tasks_topic(topic_prefix)
    ensure_topics(kafka, [topic], nodes=3)

    def partitions() -> dict[str, int]:
        shown = json.loads(commands.run("topics", "--kafka", kafka, "--prefix", topic_prefix, "--json").stdout)
        return {one["topic"]: one["partitions"] for one in shown if not one["is_missing"]}

    until(lambda: partitions() == {topic: 6}, "the broker has the topic")
    for _ in range(2):
        add_partitions(kafka, [topic], nodes=7)
    until(lambda: partitions() == {topic: 24}, "the task topic has grown")


def test_deleting_committed_records_does_not_change_the_lag(kafka: str, topic_prefix: str) -> None:
    # Given
    topic = tasks_topic(topic_prefix)
    ensure_topics(kafka, [topic])
    producer = TaskProducer(kafka, acks="all", name="test")
    assert set(producer.produce_many([(topic, b"same key", b"x")] * 100, timeout_s=20)) == {None}
    ends = {place: end for place, end in TopicEnds(kafka, [topic]).read(10).items() if end}
    [(place, end)] = ends.items()
    member = offsets_client(KafkaAccess.of(kafka), topic)
    member.commit(offsets=[TopicPartition(*place, 40)], asynchronous=False)
    member.close()
    lag = LagReader(kafka, topic, [topic])
    assert lag.read()[topic] == end - 40
    # When
    deleter, begins, deadline = RecordDeleter(kafka), TopicEnds(kafka, [topic]), time.monotonic() + 20
    while begins.begins(10)[place] != 40:
        deleter.delete_below({place: lag.committed[place]})  # repeated, because it waits only briefly for leaders
        assert time.monotonic() < deadline, "nothing was deleted"
        time.sleep(0.1)
    # Then
    assert lag.read()[topic] == end - 40
    lag.close()
    producer.stop()
