"""Nodes on a real broker whose policy rejects topic settings, as managed services do (`TopicPolicy.java`)."""

from __future__ import annotations

import logging
import shutil
import subprocess
import threading
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from quorate import Client
from quorate.cluster.kafka.access.problems import KafkaProblems
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter, ensure_topics, repair_topics, set_retention
from quorate.cluster.kafka.topics.topic_rules import KEPT_FOREVER
from quorate.cluster.kafka.topics.topic_settings import UnsafeTopics
from quorate.cluster.kafka.topics.topic_survey import survey
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.kafka_jars import kafka_jars
from quorate.cluster.node.topics.topic_review import TopicReview
from quorate.cluster.node.topics.topic_upkeep import adjust_topics, require_safe_topics
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.log.topics import delay_topics, keyed_topics
from quorate.cluster.values.settings import NodeSettings
from tests.clusters import Clusters
from tests.integration.nodes.test_node_start import node
from tests.integration.topics.test_topics import settings_of
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

WITHIN_S = 60.0
POLICY = {"create.topic.policy.class.name": "TopicPolicy", "alter.config.policy.class.name": "TopicPolicy"}


@pytest.fixture(scope="module")
def managed(kafka_parts: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevBroker]:
    if (javac := shutil.which("javac")) is None:
        pytest.skip("no javac to compile the topic policy")
    folder, jars = tmp_path_factory.mktemp("policy"), kafka_jars()
    source = Path(__file__).with_name("TopicPolicy.java")
    subprocess.run([javac, "-proc:none", "--release", "17", "-cp", f"{jars}/*", "-d", folder, source], check=True)
    (folder / jars.name).mkdir()
    for jar in jars.iterdir():
        (folder / jars.name / jar.name).symlink_to(jar)
    with zipfile.ZipFile(folder / jars.name / "policy.jar", "w") as policy:
        policy.write(folder / "TopicPolicy.class", "TopicPolicy.class")
    broker = DevBroker(folder / "broker", properties=POLICY)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("QUORATE_CACHE", str(folder))
            broker.start()
        yield broker
    finally:
        broker.kill()


def create(kafka: str, topic: str, settings: dict[str, str]) -> None:
    admin = AdminClient({"bootstrap.servers": kafka})
    admin.create_topics([NewTopic(topic, 1, 1, config=settings)])[topic].result(WITHIN_S)
    until(lambda: topic in admin.list_topics(timeout=10).topics, "the broker knows the topic", WITHIN_S)


def is_kept_forever(kafka: str, topic: str) -> bool:
    return KEPT_FOREVER.items() <= settings_of(kafka, topic).items()


def test_a_node_runs_tasks_without_the_settings_that_only_save_disk(
    managed: DevBroker, tmp_path: Path, clusters: Clusters
) -> None:
    kafka = managed.bootstrap
    cluster = clusters.start(1, kafka=kafka, prefix="minimum")
    [started] = cluster.nodes
    with Client(started["api"], timeout_s=WITHIN_S) as client:
        client.submit("count_syntax", __file__, str(tmp_path / "counts")).result(timeout_s=WITHIN_S)
        assert [machine.topics for machine in client.machines()] == [()], "`quorate doctor` would complain"
    for topic in ("minimum.tasks", "minimum.dead", *delay_topics("minimum")):
        assert is_kept_forever(kafka, topic)
    assert all(one.is_good for one in survey(kafka, "minimum", nodes=1))


def test_a_rejected_segment_size_does_not_take_the_retention_with_it(
    managed: DevBroker, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    kafka = managed.bootstrap
    create(kafka, "fixed.tasks", {"retention.ms": "60000"})
    create(kafka, "fixed.results", {})
    repair_topics(kafka, ["fixed.tasks"])
    assert set_retention(kafka, "fixed.results", 3600.0, 600.0) is None
    until(lambda: is_kept_forever(kafka, "fixed.tasks"), "tasks do not expire", WITHIN_S)
    until(lambda: settings_of(kafka, "fixed.results")["retention.ms"] == "3600000", "results expire", WITHIN_S)
    assert "topic_setting_skipped topics=fixed.tasks setting=segment.bytes=" in caplog.text
    assert "topics_not_as_needed" not in caplog.text


def test_a_node_does_not_run_where_queued_tasks_would_expire(managed: DevBroker, tmp_path: Path) -> None:
    ended = node(tmp_path, kafka=managed.bootstrap, prefix="expiring")
    assert (ended.returncode, ended.stdout) == (2, ""), ended.stderr
    said = ended.stderr.splitlines()[-1]
    assert "can lose tasks because it has retention.ms=604800000" in said
    assert "Retention is limited to 90 days" in said
    assert "--add-config retention.ms=-1" in said
    # A node that could not check this at startup finds it out later
    settings = NodeSettings(listen="127.0.0.1:1", kafka=managed.bootstrap, data_dir=tmp_path, prefix="expiring")
    with pytest.raises(UnsafeTopics):
        adjust_topics(settings, lambda: 1, threading.Event())
    # A node that is already running reports it
    problems = KafkaProblems(managed.bootstrap)
    assert TopicReview(settings, problems).review()
    [problem] = problems.current()
    assert (problem.reason, problem.is_wrong) == ("UNSAFE_SETTINGS", True)
    assert "retention.ms=604800000 can lose tasks" in problem.sentence


def test_the_check_at_startup_changes_no_topic(managed: DevBroker, tmp_path: Path) -> None:
    kafka = managed.bootstrap
    create(kafka, "foreign.tasks", {"retention.ms": "60000"})
    ensure_topics(kafka, keyed_topics("foreign"))
    require_safe_topics(NodeSettings(listen="127.0.0.1:1", kafka=kafka, data_dir=tmp_path, prefix="foreign"))
    create(kafka, "foreign.later", {})  # the broker applies changes in order
    assert settings_of(kafka, "foreign.tasks")["retention.ms"] == "60000"


def test_a_policy_that_rejects_the_topic_itself_is_quoted(managed: DevBroker) -> None:
    with pytest.raises(SettingsError, match=r"even without settings \(Topics are created by the platform team\)"):
        ensure_topics(managed.bootstrap, ["closed.tasks"])


def test_a_rejected_deletion_of_records_is_logged(managed: DevBroker, caplog: pytest.LogCaptureFixture) -> None:
    create(managed.bootstrap, "compacted", {"cleanup.policy": "compact"})  # Kafka rejects DeleteRecords for these
    deleter = RecordDeleter(managed.bootstrap)

    def is_logged() -> bool:
        deleter.delete_below({("compacted", 0): 0})
        return "records_stay_in_kafka topic=compacted" in caplog.text

    until(is_logged, "the rejection is logged", WITHIN_S)
    assert len(caplog.records) == 1


@pytest.mark.slow  # two more brokers
def test_only_acks_all_needs_the_replication_settings(
    managed: DevBroker, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with ExitStack() as stack:
        brokers = [managed, *(DevBroker(tmp_path / name, joins=managed) for name in ("b2", "b3"))]
        for broker in brokers[1:]:
            stack.callback(broker.stop)
            broker.start()
        kafka = ",".join(broker.bootstrap for broker in brokers)
        ensure_topics(kafka, ["fixed3.tasks", "minimum3.tasks"])
        assert repair_topics(kafka, ["minimum3.tasks"], acks="all") == 3
        assert repair_topics(kafka, ["fixed3.tasks"], acks="1") == 3
        assert "topics_not_as_needed topics=fixed3.tasks why=min.insync.replicas cannot be set" in caplog.text
        with pytest.raises(UnsafeTopics, match=r"because it has min\.insync\.replicas=1"):
            repair_topics(kafka, ["fixed3.tasks"], acks="all")
