"""An administrator deletes topics and creates them again, while nodes or their parts keep running."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from quorate import ResultGone, TaskDead
from quorate.cluster.client.client import Client
from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.kafka.queries.record_keys import record_keys
from quorate.cluster.kafka.queries.search import read_topic
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.node.delays.tier_consumer import TierConsumer
from quorate.cluster.node.monitoring.health import health
from quorate.cluster.node.results.floors import DELETED_FLOOR_KEY
from quorate.cluster.node.results.result_reader import STAMP_FILE
from quorate.cluster.node.topics.lost_orders import FILE_NAME
from quorate.cluster.values.formats.commit_stamp import stamped_metadata
from quorate.cluster.values.log.log_events import Opened, Progress
from quorate.cluster.values.log.topics import (
    all_topics,
    delay_group,
    delay_topic,
    delay_topics,
    owner_topic,
    partitions_of,
    results_topic,
    tasks_topic,
)
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.views import DeadFilter, TaskFilter
from tests.clusters import Clusters
from tests.integration.dispatch.scanned_log import ScannedLog, commit, committed, store
from tests.integration.dispatch.spread_submits import submit_spread
from tests.integration.topics.test_topics import settings_of
from tests.waiting import until

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]

HANDLERS = ("tests.integration.guarantees.result_handlers", "tests.integration.guarantees.retried_handlers")
WITHIN_S = 60.0


def existing(kafka: str) -> set[str]:
    return set(AdminClient({"bootstrap.servers": kafka}).list_topics(timeout=WITHIN_S).topics)


def delete(kafka: str, topics: Sequence[str]) -> None:
    admin = AdminClient({"bootstrap.servers": kafka})
    for answer in admin.delete_topics(list(topics)).values():
        answer.result(WITHIN_S)
    until(lambda: existing(kafka).isdisjoint(topics), "the topics are deleted")


def create(kafka: str, topics: Sequence[str], partitions_max: int = 6) -> None:
    """Create topics with the broker's default settings."""
    admin = AdminClient({"bootstrap.servers": kafka})
    new = [NewTopic(topic, min(partitions_max, partitions_of(topic, 1)), 1) for topic in topics]
    for answer in admin.create_topics(new).values():
        answer.result(WITHIN_S)
    until(lambda: existing(kafka).issuperset(topics), "the topics exist")


@contextmanager
def watching(kafka: str, topic: str) -> Iterator[TopicWatch]:
    watch = TopicWatch(kafka, [topic])
    watch.start()
    try:
        until(lambda: watch.identities, "the topic ID is known")
        yield watch
    finally:
        watch.stop()


def test_a_late_commit_for_the_deleted_task_topic_is_ignored_although_the_new_one_is_longer(
    kafka: str, topic_prefix: str
) -> None:
    topic = tasks_topic(topic_prefix)
    ensure_topics(kafka, [topic])
    store(kafka, topic, range(1, 11))
    with watching(kafka, topic) as watch, ScannedLog(kafka, topic_prefix, watch=watch) as log:
        opened = log.open()
        log.await_keys(10)
        log.hand_over(Progress(opened.partition, 10, None))
    late = committed(kafka, topic)
    delete(kafka, [topic])
    create(kafka, [topic])
    store(kafka, topic, range(101, 131))
    commit(kafka, topic, late)

    with watching(kafka, topic) as watch, ScannedLog(kafka, topic_prefix, watch=watch) as log:
        assert log.open().start == 0
        assert log.await_keys(30) == list(range(101, 131))


def test_a_commit_without_a_stamp_is_ignored_if_it_lies_beyond_the_end(kafka: str, topic_prefix: str) -> None:
    topic = tasks_topic(topic_prefix)
    ensure_topics(kafka, [topic])
    store(kafka, topic, range(1, 41))
    commit(kafka, topic, TopicPartition(topic, 0, 5000, "", 0))
    with OpenRecords.of_cluster(kafka, topic_prefix, WITHIN_S) as records:
        assert records.spans[topic, 0] == (0, 40)
    with ScannedLog(kafka, topic_prefix) as log:
        assert log.open().start == 0


def test_an_owner_reads_the_new_topic_from_its_start_and_deletes_nothing_by_old_offsets(
    kafka: str, topic_prefix: str
) -> None:
    topic = tasks_topic(topic_prefix)
    ensure_topics(kafka, [topic])
    store(kafka, topic, range(1, 11))
    with watching(kafka, topic) as watch, ScannedLog(kafka, topic_prefix, watch=watch, kept_s=0.01) as log:
        opened = log.open()
        log.await_keys(10)
        log.is_full = True  # so that the scan cannot notice anything
        delete(kafka, [topic])
        create(kafka, [topic])
        store(kafka, topic, range(101, 131))
        log.scanner.save(Progress(opened.partition, 10, None))
        log.is_full = False
        until(lambda: log.keys(log.of(Opened)[-1]) == list(range(101, 131)), "the new topic is read")


def test_a_late_commit_for_a_deleted_delay_topic_is_ignored(kafka: str, topic_prefix: str) -> None:
    topic = delay_topic(topic_prefix, None)
    ensure_topics(kafka, [topic])
    with watching(kafka, topic) as watch:
        follower = TopicFollower(watch, [topic])
        delete(kafka, [topic])
        create(kafka, [topic])
        store(kafka, topic, range(1, 11))
        commit(kafka, delay_group(topic_prefix), TopicPartition(topic, 0, 10, stamped_metadata(follower.stamp(topic))))
        assert not follower.verify(WITHIN_S)

        with closing(TierConsumer(kafka, topic_prefix, "test", watch)) as consumer:
            consumer.assign([(topic, 0)])
            first = until(lambda: [one] if (one := consumer.poll(0.1)) is not None else None, "a record arrives")[0]
            assert consumer.records(first)[0].offset() == 0


def run_every_kind_of_task(client: Client, folder: Path, count: int) -> None:
    numbers = [(number,) for number in range(count)]
    immediate = submit_spread(client, "doubled", numbers)
    delayed = client.submit_many("doubled", numbers, delay_s=0.5)
    retried, dead = client.submit("fails_twice", str(folder)), client.submit("fails_once_for_all", str(folder))
    nothing, ordered = client.submit("nothing"), client.options(order_key="account").submit("doubled", 4)
    waiting = client.submit("nothing", delay_s=3600)
    for group in (immediate, delayed):
        assert [task.result(WITHIN_S) for task in group] == [2 * number for number in range(count)]
    assert (retried.result(WITHIN_S), nothing.result(WITHIN_S), ordered.result(WITHIN_S)) == (3, None, 8)
    with pytest.raises(TaskDead, match="ConnectionError"):
        dead.result(WITHIN_S)
    assert [one.key for page in client.dead(DeadFilter()) for one in page.tasks] == [dead.key]
    until(lambda: waiting.status().state is TaskState.DELAYED, "the delayed task is found")
    until(lambda: any(page.runs for page in client.history(TaskFilter(keys=(dead.key,)))), "there is a history")


def block_the_order(client: Client, folder: Path, kafka: str, prefix: str) -> None:
    head = client.options(order_key="account").submit("later", str(folder))
    until(lambda: head.key in record_keys(kafka, list(delay_topics(prefix)), WITHIN_S), "its retry is stored")


def test_tasks_run_after_all_topics_were_replaced_under_running_nodes(tmp_path: Path, clusters: Clusters) -> None:
    broker = DevBroker(tmp_path / "broker", properties={"auto.create.topics.enable": "true", "num.partitions": "1"})
    topics, kafka = [*all_topics("quorate"), owner_topic("quorate")], broker.bootstrap
    cluster = clusters.plan(2, HANDLERS, kafka=kafka, prefix="quorate")
    try:
        # Given topics whose leader epochs are higher than those of new topics
        broker.start()
        ensure_topics(kafka, topics)
        broker.restart()
        nodes = cluster.up()["nodes"]
        client = cluster.client
        run_every_kind_of_task(client, tmp_path, 30)
        old_result = client.submit("doubled", 1)
        assert old_result.result(WITHIN_S) == 2
        block_the_order(client, tmp_path, kafka, "quorate")
        lost = client.submit("nothing", delay_s=3600, unique="once", unique_for_s=0)

        # When they are replaced faster than the nodes can notice, then
        for node in nodes:
            os.kill(node["pid"], signal.SIGSTOP)
        delete(kafka, topics)
        create(kafka, topics, partitions_max=4)
        for node in nodes:
            os.kill(node["pid"], signal.SIGCONT)
        run_every_kind_of_task(client, tmp_path, 100)
        until(lambda: settings_of(kafka, tasks_topic("quorate"))["retention.ms"] == "-1", "retention is off")
        until(TopicOwner(kafka, "quorate").read, "the owner is recorded again")
        client.cancel([lost.key])
        assert client.submit("doubled", 5, unique="once").result(WITHIN_S) == 10

        # And a node that starts later does not mistake a deleted result for None
        until(lambda: has_floor(kafka), "the floor is published")
        cluster.restart_node(nodes[0]["name"], timeout_s=WITHIN_S)
        cluster.up()  # waits until the node is ready
        with Client(nodes[0]["api"], timeout_s=WITHIN_S) as restarted, pytest.raises(ResultGone):
            restarted.result(old_result.key, WITHIN_S)

        # When they stay deleted, then the nodes say so, and their writes do not bring them back
        delete(kafka, topics)
        with Client(nodes[0]["api"], timeout_s=2) as impatient, pytest.raises(Exception, match="Kafka"):
            impatient.submit("nothing")
        until(lambda: "Kafka: cannot find" in "".join(health(client.nodes()).sentences), "status names the topics")
        assert existing(kafka).isdisjoint(topics)
        create(kafka, topics)
        run_every_kind_of_task(client, tmp_path, 10)
        until(lambda: health(client.nodes()).is_well, "the cluster is healthy")
    finally:
        broker.stop()


def test_order_and_debounce_keys_continue_after_the_topics_were_replaced_while_the_node_was_stopped(
    kafka: str, topic_prefix: str, tmp_path: Path, clusters: Clusters
) -> None:
    cluster = clusters.start(1, HANDLERS, prefix=topic_prefix)
    [node] = cluster.nodes
    client = cluster.client
    block_the_order(client, tmp_path, kafka, topic_prefix)
    client.pause("handler:doubled")
    client.options(debounce_key="doc", max_delay_s=0.001).submit("doubled", 1)  # its deadline will close it
    until(lambda: list(tmp_path.rglob(FILE_NAME)), "the topic IDs are stored")
    cluster.kill(node["name"])
    delete(kafka, all_topics(topic_prefix))
    cluster.restart_node(node["name"], timeout_s=WITHIN_S)
    cluster.up()  # waits until the node is ready
    debounced = client.options(debounce_key="doc").submit("doubled", 3)
    client.resume("handler:doubled")
    assert client.options(order_key="account").submit("doubled", 2).result(WITHIN_S) == 4
    assert debounced.result(WITHIN_S) == 6


def test_a_new_result_of_a_key_below_the_floor_is_not_reported_as_gone(
    kafka: str, topic_prefix: str, tmp_path: Path, clusters: Clusters
) -> None:
    # Given keys that were issued before the results topic was replaced
    cluster = clusters.start(1, HANDLERS, prefix=topic_prefix)
    [node] = cluster.nodes
    client = cluster.client
    old_result, [key_of_none, *keys] = client.submit("doubled", 1), client.reserve(50)
    until(lambda: old_result.status().state is TaskState.DONE and list(tmp_path.rglob(STAMP_FILE)), "it is stored")
    cluster.kill(node["name"])
    delete(kafka, [results_topic(topic_prefix)])
    cluster.restart_node(node["name"], timeout_s=WITHIN_S)
    cluster.up()  # waits until the node is ready
    with pytest.raises(ResultGone):
        old_result.result(WITHIN_S)
    # When they are used now, then their results are returned
    large = b"x" * 400_000  # so that the node sees the mark before it has read the result back
    for key in keys:
        assert client.options(key=key).submit("doubled", large).result(WITHIN_S) == 2 * large
    # And so is None, which is usually not stored
    assert client.options(key=key_of_none).submit("nothing").result(WITHIN_S) is None


def has_floor(kafka: str) -> bool:
    return any(record.key == DELETED_FLOOR_KEY for record in read_topic(kafka, results_topic("quorate"), WITHIN_S))
