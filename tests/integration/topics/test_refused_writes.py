"""Kafka refuses writes because of a low size limit, throttles a client, or stops answering."""

from __future__ import annotations

import subprocess
import urllib.request
from pathlib import Path

import psutil
import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource  # type: ignore[attr-defined]

from quorate.cluster.kafka.access.problems import KafkaProblems
from quorate.cluster.kafka.topics.topic_admin import ensure_topics, repair_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.kafka_jars import find_java, kafka_jars
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import delay_topic, history_topic, results_topic
from tests import commands
from tests.clusters import Clusters
from tests.integration.topics.test_topics import settings_of
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

WITHIN_S = 60.0


def alter(kafka: str, topic: str, name: str, value: str) -> None:
    admin = AdminClient({"bootstrap.servers": kafka})
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    [answer] = admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]).values()
    answer.result(WITHIN_S)


def configure(kafka: str, topic: str, name: str, value: str) -> None:
    alter(kafka, topic, name, value)
    until(lambda: settings_of(kafka, topic)[name] == value, f"{name} is set")


def test_only_a_record_that_is_itself_above_the_size_limit_fails(kafka: str, topic_prefix: str) -> None:
    topic = results_topic(topic_prefix)
    ensure_topics(kafka, [topic])
    configure(kafka, topic, "max.message.bytes", "8000")
    sizes = [1000] * 100 + [10_000, 100_000] + [1000] * 100
    producer = TaskProducer(kafka, acks="all", name="test")
    try:
        records = [(topic, encode_key(1), bytes(size)) for size in sizes]
        reasons = producer.produce_many(records, timeout_s=WITHIN_S)
    finally:
        producer.stop()
    assert reasons == [None if size < 8000 else "Broker: Message size too large" for size in sizes]


def test_a_low_size_limit_and_broker_timestamps_are_repaired(kafka: str, topic_prefix: str) -> None:
    tier = delay_topic(topic_prefix, 15)
    ensure_topics(kafka, [tier])
    configure(kafka, tier, "max.message.bytes", "262144")
    configure(kafka, tier, "message.timestamp.type", "LogAppendTime")
    repair_topics(kafka, [tier])
    wanted = {"max.message.bytes": "1000012", "message.timestamp.type": "CreateTime"}
    until(lambda: wanted.items() <= settings_of(kafka, tier).items(), "the settings are repaired")


def test_a_refused_result_is_reported_holds_up_no_other_and_is_stored_once_the_limit_is_raised(
    kafka: str, topic_prefix: str, clusters: Clusters
) -> None:
    handlers, topic = ("tests.integration.guarantees.result_handlers",), results_topic(topic_prefix)
    cluster = clusters.start(1, handlers, prefix=topic_prefix, web=True)
    [node] = cluster.nodes
    # The node sets this last when it checks its topics, and would otherwise raise the limit again.
    until(lambda: settings_of(kafka, history_topic(topic_prefix))["retention.bytes"] != "-1", "topics are checked")
    configure(kafka, topic, "max.message.bytes", "50000")
    client = cluster.client
    large, *small = client.submit_many("large", [("x", 200_000)] + [("y", 5000)] * 100)
    assert [task.result(WITHIN_S) for task in small] == ["y" * 5000] * 100

    until(lambda: client.nodes()[0].problems, "the refusal is reported")
    for command in ("status", "doctor"):
        shown = commands.run(command, "--api", node["api"])
        assert shown.returncode == 1
        assert f"Kafka: cannot write to {topic}: Broker: Message size too large" in shown.stdout
    with urllib.request.urlopen(f"{node['web']}/metrics", timeout=WITHIN_S) as answer:
        sample = 'quorate_problem{about="kafka",action="write",level="error",reason="MSG_SIZE_TOO_LARGE"} 1'
        assert sample in answer.read().decode()
    assert f"largest_key={large.key} " in (cluster.directory / node["name"] / "node.log").read_text()

    configure(kafka, topic, "max.message.bytes", "1048588")
    assert large.result(WITHIN_S) == "x" * 200_000


def test_a_quota_is_named_as_a_warning(kafka: str, topic_prefix: str) -> None:
    topic, access = results_topic(topic_prefix), KafkaAccess.with_properties(kafka, {"client.id": topic_prefix})
    ensure_topics(kafka, [topic])
    tool = [str(find_java()), "-cp", f"{kafka_jars()}/*", "kafka.admin.ConfigCommand", "--bootstrap-server", kafka]
    quota = ["--alter", "--client", topic_prefix, "--add-config", "producer_byte_rate=10000"]
    subprocess.run([*tool, *quota], check=True, capture_output=True, timeout=WITHIN_S)
    problems = KafkaProblems(access)
    producer = TaskProducer(access, acks="all", name="test", problems=problems)

    def write_until_reported() -> list[tuple[str, bool]]:
        assert producer.produce_many([(topic, b"", bytes(10_000))], timeout_s=WITHIN_S) == [None]
        return [(one.reason, one.is_wrong) for one in problems.current()]

    try:
        assert until(write_until_reported, "the quota is reported", WITHIN_S) == [("QUOTA", False)]
    finally:
        producer.stop()


def test_status_names_kafka_while_the_broker_is_frozen(tmp_path: Path, clusters: Clusters) -> None:
    broker, handlers = DevBroker(tmp_path / "broker"), ("tests.integration.guarantees.result_handlers",)
    cluster = clusters.plan(1, handlers, kafka=broker.bootstrap, prefix="quorate")
    try:
        broker.start()
        [node] = cluster.up()["nodes"]
        client = cluster.client

        def failing() -> set[str]:
            return {one.action for one in client.nodes()[0].problems if one.is_wrong}

        psutil.Process(broker.pid).suspend()
        try:
            until(lambda: "connect" in failing(), "the outage is reported", WITHIN_S)
            shown = commands.run("status", "--api", node["api"])
        finally:
            psutil.Process(broker.pid).resume()
        assert shown.returncode == 1
        assert f"Kafka: cannot connect: no broker answers at {broker.bootstrap}" in shown.stdout
        until(lambda: not failing(), "the outage is over", WITHIN_S)
    finally:
        broker.stop()
