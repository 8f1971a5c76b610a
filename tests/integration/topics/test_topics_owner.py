"""Tests topic ownership: a second cluster cannot use the same prefix, and a lost ledger is rebuilt from Kafka."""

from __future__ import annotations

import re
import shutil
from contextlib import closing
from pathlib import Path

import psutil
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource

from quorate.cluster.client.client import Client
from quorate.cluster.kafka.queries.group_offsets import committed_offsets, offsets_client
from quorate.cluster.kafka.queries.search import open_search
from quorate.cluster.kafka.topics.heartbeat import Heartbeat, has_heartbeat
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.local.local_cluster import LocalClusterError
from quorate.cluster.node.recovery.topics_owner import RUNNING_S
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Refused, TaskDead
from quorate.cluster.values.log.topics import all_topics, owner_topic, results_topic, tasks_topic
from quorate.cluster.values.task import CancelState, TaskState
from quorate.cluster.values.views import DeadFilter
from tests import commands
from tests.clusters import Cluster, Clusters
from tests.deleted_records import delete_below
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.failed_tasks.settled_handlers", "tests.integration.guarantees.guarded_handlers")
WITHIN_S = 60.0


def until_there(file: Path, word: str) -> None:
    until(lambda: file.exists() and word in file.read_text(), f"{file.name} has {word}")


def ends_of(kafka: str, topic: str) -> dict[int, tuple[int, int]]:
    with open_search(kafka, [topic], WITHIN_S) as whole:
        return {number: span for (_, number), span in whole.bounds().items()}


def retention_of(kafka: str, topic: str) -> str:
    admin = AdminClient({"bootstrap.servers": kafka})
    [found] = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return str(found.result(WITHIN_S)["retention.ms"].value)


def refusal_of(cluster: Cluster) -> str:
    try:
        with pytest.raises(LocalClusterError, match=r"belong to another cluster.* --prefix") as refused:
            cluster.up()
    finally:
        cluster.down()
    return str(refused.value)


def test_the_heartbeat_lists_each_node_until_it_stops(kafka: str, topic_prefix: str) -> None:
    topic, failures = owner_topic(topic_prefix), []
    ensure_topics(kafka, [topic, tasks_topic(topic_prefix)])
    assert not has_heartbeat(kafka, topic_prefix, RUNNING_S)
    first, second = (Heartbeat(kafka, topic_prefix, node, failures.append) for node in ("first", "second"))
    with closing(offsets_client(KafkaAccess.of(kafka), topic)) as client:

        def listed() -> int:
            return len((committed_offsets(client, [TopicPartition(topic, 0)], WITHIN_S)[0].metadata or "").split())

        try:
            first.start()
            second.start()
            until(lambda: listed() == 2, "both nodes are listed")
            first.stop()
            assert has_heartbeat(kafka, topic_prefix, RUNNING_S)
            until(lambda: listed() == 1, "the stopped node is gone")
        finally:
            first.stop()
            second.stop()
        until(lambda: listed() == 0, "the last node has removed itself")
    assert not has_heartbeat(kafka, topic_prefix, RUNNING_S)
    assert failures == []


def test_a_second_cluster_gets_the_topics_only_when_the_owner_is_stopped_and_named(
    kafka: str, topic_prefix: str, tmp_path: Path, clusters: Clusters
) -> None:
    def second(token: str = "") -> Cluster:
        return clusters.plan(1, HANDLERS, name="second", prefix=topic_prefix, result_ttl_s=5.0, take_over_topics=token)

    first = clusters.plan(1, HANDLERS, name="first", prefix=topic_prefix)
    effects = tmp_path / "effects"
    effects.mkdir()
    [node] = first.up()["nodes"]
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        client.submit("works", str(effects)).result(WITHIN_S)
        # While the owner runs, even the token is refused
        [token] = re.findall(r"--take-over-topics (\S+)", refusal_of(second()))
        assert "which is running" in refusal_of(second(token))
        key = client.submit("works", str(effects)).result(WITHIN_S)
        assert (effects / str(key)).exists()
        client.pause("handler:works")
        waiting = client.submit("works", str(effects)).key
    first.down()

    # While it is stopped, a node without the token is refused and changes nothing
    def traces() -> object:
        topics = [*all_topics(topic_prefix), owner_topic(topic_prefix)]
        return [ends_of(kafka, topic) for topic in topics], retention_of(kafka, results_topic(topic_prefix))

    def check(one: dict[str, str]) -> str:
        words = ("--listen", one["peer"], "--data-dir", one["data_dir"], "--handlers", ",".join(HANDLERS))
        return commands.run("node", "--check", *words, "--kafka", kafka, "--prefix", topic_prefix).stdout

    before = traces()
    assert f"nodes {node['peer']}" in refusal_of(second())
    assert f"--take-over-topics {token}" in check(second().describe()["nodes"][0])
    assert "another cluster" not in check(node)
    assert traces() == before
    assert not (effects / str(waiting)).exists()
    # With the token it takes over
    taken = commands.run("up", "--dir", tmp_path / "second", "--take-over-topics", token)
    assert taken.returncode == 0, taken.stderr
    until((effects / str(waiting)).exists, "the queued task has not run")


def test_new_clusters_share_no_keys_and_do_not_know_each_others(tmp_path: Path, clusters: Clusters) -> None:
    clients = [clusters.start(1, HANDLERS, name=name).client for name in ("old", "new")]
    keys = [client.submit("works", str(tmp_path)).result(WITHIN_S) for client in clients]
    assert abs(keys[0] - keys[1]) > 1_000_000
    assert max(keys) < 2**53
    for client, foreign in zip(clients, reversed(keys), strict=True):  # one is below its cluster's keys, and one above
        assert client.status(foreign).state is TaskState.UNKNOWN
        assert client.cancel([foreign])[0].state is CancelState.UNKNOWN
        for option in ("key", "after"):
            with pytest.raises(Refused, match="never issued"):
                client.options(**{option: foreign}).submit("works", str(tmp_path))


def test_topics_without_an_owner_record_stay_with_the_ledger_that_used_them(
    kafka: str, topic_prefix: str, tmp_path: Path, clusters: Clusters
) -> None:
    # Given used topics without an owner record, as version 0.1 left them
    old = clusters.plan(1, HANDLERS, name="old", prefix=topic_prefix)
    [node] = old.up()["nodes"]
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        delayed = client.options(delay_s=3600).submit("works", str(tmp_path)).key
    old.down()
    topic = owner_topic(topic_prefix)
    delete_below(kafka, {(topic, 0): ends_of(kafka, topic)[0][1]})
    # Then a new ledger is refused, and the old one goes on without reporting a loss
    new = clusters.plan(1, HANDLERS, name="new", prefix=topic_prefix)
    assert "--take-over-topics unowned" in refusal_of(new)
    old.up()
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        assert client.status(delayed).state is TaskState.DELAYED
    owner = TopicOwner(kafka, topic_prefix).read()
    assert owner is not None
    assert (owner.nodes, owner.loss) == ((node["peer"],), None)


def test_a_cluster_that_lost_its_ledger_runs_queued_tasks_without_duplicating_keys_or_effects(
    tmp_path: Path, clusters: Clusters
) -> None:
    # Given tasks that have run, others that wait, and no ledger any more
    effects = tmp_path / "effects"
    effects.mkdir()
    lost = clusters.plan(1, HANDLERS)
    [node] = lost.up()["nodes"]
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        done = [one.key for one in client.submit_many("works", [(str(effects),)] * 20)]
        client.wait(done, WITHIN_S)
        repaired = tmp_path / "repaired"
        dead = client.submit("fails", str(effects), str(repaired)).key
        no_result = client.submit("fails", str(tmp_path), str(tmp_path)).key  # it succeeds and returns None
        client.wait([dead, no_result], WITHIN_S)
        cancelled, delayed = (client.options(delay_s=3600).submit("works", str(effects)).key for _ in range(2))
        editing = client.options(debounce_key="later", delay_s=3600).submit("works", str(effects)).key
        client.cancel([cancelled])
        until(
            lambda: {no_result, cancelled} <= {run.key for page in client.history() for run in page.runs},
            "the history is not stored",
        )
        begun = client.submit("once", str(effects), "hangs-after").key
        until_there(effects / str(begun), "pid-")
        client.pause("handler:works")
        waiting = [one.key for one in client.submit_many("works", [(str(effects),)] * 30)]
        due, not_due = (
            client.options(guarantee="at-most-once", delay_s=delay_s).submit("works", str(tmp_path))
            for delay_s in (0, 3600)
        )
        (edits := tmp_path / "edits").mkdir()
        for folder in (tmp_path / "superseded", edits):
            debounced = client.options(debounce_key="doc").submit("works", str(folder)).key
    psutil.Process(node["pid"]).kill()
    lost.down()
    shutil.rmtree(node["data_dir"])
    [token] = re.findall(r"--take-over-topics (\S+)", refusal_of(lost))
    assert not any((effects / str(key)).exists() for key in waiting)
    # When
    started = commands.run("up", "--dir", lost.directory, "--take-over-topics", token)
    assert started.returncode == 0, started.stderr
    status = commands.run("status", "--dir", lost.directory)
    assert status.returncode == 0
    for said in (started.stderr, status.stdout):
        assert "the ledger was lost" in said
        assert "schedules, limits" in said
    with Client(node["api"], timeout_s=WITHIN_S) as client:
        fresh = client.submit("works", str(effects))
        # Then
        assert fresh.result(WITHIN_S) == fresh.key > debounced > max(waiting)
        until(
            lambda: {int(file.name) for file in effects.iterdir()} >= {*done, *waiting},
            "not all that waited has run",
            WITHIN_S,
        )
        client.wait([begun, debounced], WITHIN_S)
        assert [file.name for file in edits.iterdir()] == [str(debounced)]
        words = (effects / str(begun)).read_text().split()
        assert [word for word in words if "pid" not in word] == ["run-1", "effect", "check-True"]
        assert {one.state for one in client.statuses([*done, no_result])} == {TaskState.DONE}
        assert client.result(done[0]) == done[0]
        states = [one.state for one in client.statuses([cancelled, delayed, dead])]
        assert states == [TaskState.CANCELLED, TaskState.DELAYED, TaskState.DEAD]
        client.run_now([not_due.key])
        assert client.result(not_due.key, WITHIN_S) == not_due.key
        with pytest.raises(TaskDead, match="abandoned: the task was due"):
            client.result(due.key, WITHIN_S)
        assert {one.key for page in client.dead(DeadFilter()) for one in page.tasks} == {dead, due.key}
        assert client.options(debounce_key="later").submit("works", str(effects)).result(WITHIN_S) == editing
        assert "lost with the ledger" in (client.status(1).error or "")  # no task had this key
