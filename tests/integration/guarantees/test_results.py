"""Results survive failures until they expire, are read from Kafka when not cached, and never expire into `None`."""

from __future__ import annotations

import time
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType  # type: ignore[attr-defined]

from quorate import DeadFilter
from quorate.cluster.client.client import Client
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import ensure_topics, set_retention
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.node.results import result_reader
from quorate.cluster.node.results.result_index import Found, slack_s
from quorate.cluster.node.results.result_reader import ResultReader
from quorate.cluster.rpc.quorate_pb2 import WaitRequest
from quorate.cluster.rpc.quorate_pb2_grpc import QuorateStub
from quorate.cluster.server.api_server import THREADS
from quorate.cluster.values.errors import Refused, ResultGone
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import dead_topic, results_topic
from tests.clusters import Clusters
from tests.deleted_records import delete_below
from tests.waiting import leader_of, until, until_finished

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.guarantees.result_handlers",)
WITHIN_S = 60.0
FAR_S = 3600.0


class ClusterHarness:
    """A cluster, and a client for all its nodes."""

    def __init__(self, clusters: Clusters, nodes: int = 1, result_ttl_s: float = FAR_S) -> None:
        self.cluster = clusters.start(nodes, HANDLERS, result_ttl_s=result_ttl_s)
        self.kafka, self.prefix = clusters.kafka, self.cluster.prefix
        self.apis = self.cluster.apis
        self.client = self.cluster.client

    def kill_leader(self) -> str:
        leader = leader_of(self.client)
        self.cluster.kill(leader.name)
        return leader.api

    def result(self, key: int, api: str = "") -> object:
        with Client(api or ",".join(self.apis), timeout_s=WITHIN_S) as client:
            return client.result(key, WITHIN_S)

    def is_gone(self, key: int) -> bool:
        try:
            self.result(key)
        except ResultGone:
            return True
        return False

    def stored(self) -> dict[tuple[str, int], int]:
        """Return the end offsets of the results topic."""
        return TopicEnds(self.kafka, [results_topic(self.prefix)]).read(10.0)


@pytest.fixture(scope="module")
def harness(module_clusters: Clusters) -> ClusterHarness:
    return ClusterHarness(module_clusters)


def test_results_and_unique_values_survive_a_change_of_leader_and_a_restart_of_all_nodes(clusters: Clusters) -> None:
    harness = ClusterHarness(clusters, nodes=3)
    # Given
    handles = harness.client.submit_many("doubled", [(number,) for number in range(50)])
    keys = [handle.key for handle in handles]
    only = harness.client.submit("doubled", 21, unique="order:1").key
    until_finished(harness.client, [*keys, only], WITHIN_S)
    # When
    dead = harness.kill_leader()
    # Then
    living = [api for api in harness.apis if api != dead]
    for api in living:
        assert [harness.result(key, api) for key in keys] == [2 * number for number in range(50)]
    assert harness.client.submit("doubled", 22, unique="order:1").key == only
    # When all nodes restart
    harness.cluster.down()
    harness.cluster.up()
    # Then
    for api in harness.apis:
        assert [harness.result(key, api) for key in keys] == [2 * number for number in range(50)]
    again = harness.client.submit("doubled", 23, unique="order:1")
    assert (again.key, again.result(WITHIN_S)) == (only, 42)
    assert harness.client.submit("nothing").result(WITHIN_S) is None


def test_waiting_calls_leave_the_server_threads_to_other_calls(harness: ClusterHarness) -> None:
    with grpc.insecure_channel(harness.apis[0]) as channel:
        wait, [key] = QuorateStub(channel).Wait, harness.client.reserve(1)
        request = WaitRequest(keys=[key], timeout_s=WITHIN_S, with_result=True)
        # With a thread each, these would need 100 s.
        calls = [wait.future(request, timeout=WITHIN_S) for _ in range(20 * THREADS)]
        calls.pop().cancel()
        assert harness.client.submit("doubled", 1).result(WITHIN_S) == 2
        assert {tuple(call.result().open_keys) for call in calls} == {(key,)}
        assert harness.client.options(key=key).submit("doubled", 2).result(WITHIN_S) == 4
        assert [task.result for task in wait(request, timeout=WITHIN_S).tasks] == [b"\x04"]
        assert wait.future(WaitRequest(), timeout=WITHIN_S).code() is grpc.StatusCode.INVALID_ARGUMENT


def test_a_bulk_submit_delivers_each_argument_with_any_options_and_refuses_only_invalid_tasks(
    harness: ClusterHarness,
) -> None:
    values = [1, "x" * 300, b"y" * 70_000, [None]]  # their lengths need headers of different sizes
    for options in ({}, {"delay_s": 0.1, "tenant": "a"}, {"kind": "é" * 20, "expires_s": FAR_S}, {"order_key": "a"}):
        group = harness.client.submit_many("doubled", zip(values), **options)
        assert [one.result(WITHIN_S) for one in group] == [2 * value for value in values]
    for calls, codes in (([(1,), (1, 2)], ["", "invalid"]), ([(), ()], ["invalid", "invalid"])):
        with pytest.raises(Refused) as refused:
            harness.client.submit_many("doubled", calls)
        assert [answer.code for answer in refused.value.answers] == codes


def test_a_purge_ends_the_wait_for_delayed_tasks_of_its_handler(harness: ClusterHarness) -> None:
    later = harness.client.options(delay_s=FAR_S)
    purged, other = later.submit_many("doubled", zip(range(3000))), later.submit("nothing")
    harness.client.purge("handler:doubled")
    until_finished(harness.client, purged.keys, WITHIN_S)
    assert purged.wait(WITHIN_S).cancelled == 3000
    assert [task.key for task in harness.client.delayed().tasks] == [other.key]


def test_a_result_evicted_from_memory_is_read_from_kafka(harness: ClusterHarness) -> None:
    size = 800_000
    keys = [handle.key for handle in harness.client.submit_many("large", [("abc"[n % 3], size) for n in range(90)])]
    until_finished(harness.client, keys, WITHIN_S)
    for place in (0, 1, 89):
        assert harness.result(keys[place]) == "abc"[place % 3] * size


def test_an_expired_result_raises_result_gone_instead_of_returning_none(kafka: str, clusters: Clusters) -> None:
    harness = ClusterHarness(clusters, result_ttl_s=5.0)
    # Given
    some, none = harness.client.submit("doubled", 4), harness.client.submit("nothing")
    assert some.result(WITHIN_S) == 8
    results = harness.stored()
    # When
    until(lambda: harness.is_gone(some.key), "the result has expired")
    # Then
    assert none.result(WITHIN_S) is None, "it is known that there never was one"
    # When a node has published the expiry watermark, Kafka has deleted the result, and the node restarts
    until(lambda: harness.stored() != results, "the floor is told")
    delete_below(kafka, results)
    harness.cluster.down()
    harness.cluster.up()
    # Then
    assert harness.is_gone(some.key)
    assert harness.client.submit("nothing").result(WITHIN_S) is None


def test_a_results_topic_that_was_replaced_during_a_stop_gives_result_gone(kafka: str, clusters: Clusters) -> None:
    harness = ClusterHarness(clusters)
    some, topic = harness.client.submit("doubled", 4), results_topic(harness.prefix)
    assert some.result(WITHIN_S) == 8
    harness.cluster.down()
    admin = AdminClient({"bootstrap.servers": kafka})
    admin.delete_topics([topic])[topic].result(WITHIN_S)
    until(lambda: topic not in admin.list_topics(timeout=WITHIN_S).topics, "the topic is deleted")
    harness.cluster.up()
    assert harness.is_gone(some.key)
    with Client(harness.apis[0]) as client:  # the other one still has keys from before the stop
        assert client.submit("nothing").result(WITHIN_S) is None


def test_result_retention_is_the_ttl_plus_slack(kafka: str, harness: ClusterHarness) -> None:
    harness.client.submit("doubled", 1).result(WITHIN_S)  # ensures that the result reader has started
    asked = ConfigResource(ResourceType.TOPIC, results_topic(harness.prefix))
    admin = AdminClient({"bootstrap.servers": kafka})
    [found] = admin.describe_configs([asked]).values()
    assert int(found.result(10)["retention.ms"].value) == int((FAR_S + slack_s(FAR_S)) * 1000)


def test_a_failure_to_set_retention_is_returned_and_not_raised(kafka: str, topic_prefix: str) -> None:
    assert f"retention of {topic_prefix}.none was not set" in (
        set_retention(kafka, f"{topic_prefix}.none", FAR_S, FAR_S) or ""
    )


class Reader:
    """A started `ResultReader`. `first_unissued_key` stands in for the ledger's answer."""

    def __init__(self, kafka, prefix, producer, data_dir, first_unissued_key, ttl_s=1.0, **options):
        self.errors: list[BaseException] = []
        settings = SimpleNamespace(kafka_access=kafka, prefix=prefix, result_ttl_s=ttl_s, data_dir=data_dir)
        self.results = ResultReader(
            settings, producer, first_unissued_key=lambda _: first_unissued_key, failed=self.errors.append, **options
        )
        self.results.start()


def test_a_reader_started_during_a_kafka_outage_recovers(
    broker: DevBroker, topic_prefix: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    topics = [results_topic(topic_prefix), dead_topic(topic_prefix)]
    ensure_topics(broker.bootstrap, topics)
    producer = TaskProducer(broker.bootstrap, acks="all", name="test")
    broker.kill()
    # The reader's clock runs fast, so that any deadline for its start passes during the outage.
    monkeypatch.setattr(result_reader, "time", SimpleNamespace(monotonic=lambda: 100 * time.monotonic()))
    reader = Reader(broker.bootstrap, topic_prefix, producer, tmp_path, first_unissued_key=0)
    try:
        assert not reader.results.has_read_all(result_reader.START_TIMEOUT_S)
        broker.restart()
        assert producer.produce_many([(topics[0], encode_key(7), b"r")], timeout_s=WITHIN_S) == [None]
        assert reader.results.has_read_all(WITHIN_S)
        assert reader.errors == []
    finally:
        reader.results.stop()
        producer.stop()


def test_later_readers_learn_the_expiry_watermark(kafka: str, topic_prefix: str, tmp_path: Path) -> None:
    topics = [results_topic(topic_prefix), dead_topic(topic_prefix)]
    ensure_topics(kafka, topics)
    producer = TaskProducer(kafka, acks="all", name="test")
    ends = TopicEnds(kafka, topics[:1])
    readers: list[Reader] = []

    def read(first_unissued_key: int | None) -> ResultReader:
        readers.append(Reader(kafka, topic_prefix, producer, tmp_path, first_unissued_key))
        return readers[-1].results

    def found(results: ResultReader, key: int) -> Found:
        return results.find([key], has_read_all=True)[key]

    try:
        # Given results that expire while a first reader is running
        stored = [(topics[0], encode_key(key), b"r") for key in (7, 40)]
        assert producer.produce_many(stored, timeout_s=20) == [None, None]
        before = ends.read(10.0)
        first = read(None)
        until(lambda: found(first, 40) == found(first, 7) == Found(is_gone=True), "both have expired")
        until(lambda: sum(ends.read(10.0).values()) > sum(before.values()), "the floor was told")
        # When Kafka deletes them
        delete_below(kafka, before)
        # Then a second reader knows up to which key results may have expired, without asking the ledger
        second = read(None)
        until(lambda: second.has_read_all(1.0), "the second reader has read all")
        assert found(second, 40) == found(second, 8) == Found(is_gone=True)
        assert found(second, 41) == Found()
        # And when the watermark is deleted too, readers depend on the ledger
        delete_below(kafka, ends.read(10.0))
        assert not read(None).has_read_all(2.0), "without a quorum, it has no floor"
        fourth = read(100)
        until(lambda: fourth.has_read_all(1.0), "the fourth reader has read all")
        assert found(fourth, 99) == Found(is_gone=True)
        assert found(fourth, 100) == Found()
        assert fourth.find([99]) == {99: Found()}, "a result may have been stored since the reader caught up"
    finally:
        for reader in readers:
            reader.results.stop()
        producer.stop()
    assert [reader.errors for reader in readers] == [[]] * 4


def test_a_result_is_kept_until_its_dependents_have_finished(clusters: Clusters) -> None:
    harness = ClusterHarness(clusters, result_ttl_s=8.0)
    client, [awaited] = harness.client, harness.client.reserve(1)
    needed, needed_later = client.submit("doubled", 1), client.submit("doubled", 2)
    dependents = [
        client.options(after=[needed, awaited]).submit("nothing").key,
        client.options(after=needed_later, delay_s=FAR_S).submit("nothing").key,
    ]
    needed_by_dead = client.submit("doubled", 5)
    dead = client.options(after=needed_by_dead).submit("broken")
    client.wait([needed.key, needed_later.key, dead.key], WITHIN_S)
    unneeded = client.submit("doubled", 3)
    until(lambda: harness.is_gone(unneeded.key), "a newer result has expired", within_s=WITHIN_S)
    assert (needed.result(WITHIN_S), needed_later.result(WITHIN_S), needed_by_dead.result(WITHIN_S)) == (2, 4, 10)
    assert all(client.cancel(dependents))
    client.settle_dead("discard", DeadFilter(keys=(dead.key,)))
    for task in (needed, needed_by_dead):
        until(lambda task=task: harness.is_gone(task.key), "the result has expired", within_s=WITHIN_S)
