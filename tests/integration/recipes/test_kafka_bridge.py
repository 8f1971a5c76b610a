"""examples/kafka_bridge.py turns each record into one task, in order per key, with real bridges and three nodes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from hashlib import sha256
from itertools import groupby
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from quorate import Client, DeadFilter
from quorate.cluster.node.ordering.task_order import TASKS_PER_ORDER_MAX
from quorate.executor import PAYLOAD_BYTES_MAX, encode_arguments
from tests.clusters import Cluster, Clusters
from tests.integration.recipes import witness_handlers
from tests.integration.recipes.witness_handlers import HELD, Run, checksum, runs_in
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

WITHIN_S = 90.0
BRIDGE = Path(__file__).parents[3] / "examples" / "kafka_bridge.py"
PARTITIONS = 3

Record = tuple[bytes | None, bytes | None]  # a key and a value


class Source:
    """A topic of the application, its bridges, and the file in which the handler records its runs."""

    def __init__(self, kafka: str, topic: str, local: Cluster, stack: ExitStack) -> None:
        self.kafka, self.topic, self.local, self.stack = kafka, topic, local, stack
        self.file = local.directory.parent / topic
        self.addresses = ",".join(node["api"] for node in local.plan()["nodes"])
        self.client = stack.enter_context(Client(self.addresses, timeout_s=WITHIN_S))
        self.admin = AdminClient({"bootstrap.servers": kafka, "log_level": 0})
        self.group = stack.enter_context(
            closing(Consumer({"bootstrap.servers": kafka, "group.id": f"{topic}-witness"}))
        )
        self.produced: list[Message] = []

    def create(self) -> None:
        def is_created() -> bool:
            try:
                self.admin.create_topics([NewTopic(self.topic, PARTITIONS)])[self.topic].result(WITHIN_S)
            except KafkaException:  # a topic of this name is still being deleted
                return False
            return True

        until(is_created, "the topic is created", WITHIN_S)

    def produce(self, records: Iterable[Record], partition: int = -1) -> list[Message]:
        producer, reports = Producer({"bootstrap.servers": self.kafka, "enable.idempotence": True, "log_level": 0}), []
        for key, value in records:
            producer.produce(self.topic, value, key, partition, on_delivery=lambda _, message: reports.append(message))
        assert producer.flush(WITHIN_S) == 0
        assert not any(message.error() for message in reports)
        self.produced += reports
        return reports

    def start_bridge(self, name: str) -> subprocess.Popen[bytes]:
        properties = [f"bootstrap.servers={self.kafka}", "session.timeout.ms=3000", "heartbeat.interval.ms=300"]
        with open(f"{self.file}.{name}", "w") as log:
            command = [sys.executable, BRIDGE, self.topic, "witness", *properties]
            bridge = subprocess.Popen(command, env=os.environ | {"QUORATE_API": self.addresses}, stderr=log)
        self.stack.callback(bridge.wait)
        self.stack.callback(bridge.kill)
        return bridge

    def await_full_order(self, name: str) -> None:
        log = Path(f"{self.file}.{name}")
        until(lambda: "10,000 unfinished tasks" in log.read_text(), f"the {name} bridge is blocked", WITHIN_S)

    def runs(self) -> list[Run]:
        return runs_in(self.file)

    def uncommitted(self) -> list[Message]:
        partitions = [TopicPartition(self.topic, number) for number in range(PARTITIONS)]
        committed = {one.partition: one.offset for one in self.group.committed(partitions, WITHIN_S)}
        return [one for one in self.produced if one.offset() >= committed[one.partition()]]

    def await_tasks(self) -> None:
        """Wait until all offsets are committed, and all tasks of the records' keys have finished."""
        until(lambda: not self.uncommitted(), "all offsets are committed", WITHIN_S)
        orders = {self.order_key(one.key()) for one in self.produced if one.key() is not None}
        self.client.wait([self.client.options(order_key=one).submit("order_filler").key for one in orders], WITHIN_S)

    def order_key(self, key: bytes) -> str:
        return f"witness:{self.topic}:{sha256(key).hexdigest()}"

    def assert_one_task_each_in_order(self, records: list[Message]) -> None:
        """Check the runs. A task may run again after a crash, but only before the next one of its key."""
        until(lambda: len({run.task for run in self.runs()}) >= len(records), "all records have run", WITHIN_S)
        runs = self.runs()
        assert len({run.task for run in runs}) == len(records)
        for key in {checksum(one.key()) for one in records}:
            expected = [
                (one.partition(), one.offset(), checksum(one.value())) for one in records if checksum(one.key()) == key
            ]
            seen = [(run.partition, run.offset, run.value) for run in runs if run.key == key]
            if key is None:
                assert set(seen) == set(expected)
            else:
                assert [one for one, _ in groupby(seen)] == expected


@pytest.fixture(scope="module")
def local(module_clusters: Clusters) -> Cluster:
    folder = module_clusters.folder
    return module_clusters.start(
        3,
        (witness_handlers.__name__, "examples.kafka_bridge"),
        environment=lambda name: {"TEST_NODE": name, "TEST_WITNESS": str(folder)},
    )


@pytest.fixture
def source(local: Cluster, kafka: str, topic_prefix: str) -> Iterator[Source]:
    with ExitStack() as stack:
        made = Source(kafka, f"{topic_prefix}-events", local, stack)
        made.create()
        yield made


def events(first: int) -> list[Record]:
    return [(b"account-%d" % (number % 10), b"%d" % number) for number in range(first, first + 100)]


def test_any_key_and_a_tombstone_arrive_and_a_large_record_is_dead_lettered(source: Source) -> None:
    overhead = len(encode_arguments([source.topic, 0, 0, b"large", bytes(100_000)], {})) - 100_000
    largest = bytes(PAYLOAD_BYTES_MAX - overhead)
    keys = [None, b"", b"\xff\x00\xfe", b"long" * 1000]
    fitting = source.produce([(key, value) for key in keys for value in (b"1", b"", None)], partition=0)
    before, too_large, after = source.produce([(b"large", one) for one in (largest, largest + b"!", b"3")], partition=0)
    source.start_bridge("only")
    source.await_tasks()
    source.assert_one_task_each_in_order([*fitting, before, after])
    [dead] = [one for page in source.client.dead(DeadFilter(handler="record_too_large")) for one in page.tasks]
    assert f"offset {too_large.offset()} of {source.topic}, partition 0" in source.client.status(dead.key).error


def test_the_records_of_a_recreated_topic_are_not_taken_for_duplicates(source: Source) -> None:
    old = source.produce([(b"key", b"old")], partition=0)
    bridge = source.start_bridge("first")
    source.await_tasks()
    bridge.terminate()
    assert bridge.wait(WITHIN_S) == 0
    source.admin.delete_topics([source.topic])[source.topic].result(WITHIN_S)
    source.create()
    until(source.uncommitted, "Kafka has deleted the group's offsets", WITHIN_S)
    new = source.produce([(b"key", b"new")], partition=0)
    assert new[0].offset() == old[0].offset()
    source.start_bridge("second")
    source.await_tasks()
    source.assert_one_task_each_in_order(old + new)


def test_each_record_is_one_task_in_order_despite_backpressure_and_dead_bridges_and_nodes(source: Source) -> None:
    # With one order key almost full, a bridge stores a part of its batch and cannot commit the offsets.
    client = source.client
    client.pause("handler:order_filler")
    client.options(order_key=source.order_key(b"account-0")).submit_many(
        "order_filler", [()] * (TASKS_PER_ORDER_MAX - 3)
    )
    source.produce(events(0))
    killed = source.start_bridge("killed")
    source.await_full_order("killed")

    def has_run_uncommitted() -> bool:
        ran = {(run.partition, run.offset) for run in source.runs()}
        return any((one.partition(), one.offset()) in ran for one in source.uncommitted())

    until(has_run_uncommitted, "a record has run whose offset is not committed", WITHIN_S)
    killed.kill()

    # The second bridge repeats those submits, and then loses its partitions while it still has records to submit.
    suspended = source.start_bridge("suspended")
    source.await_full_order("suspended")
    suspended.send_signal(signal.SIGSTOP)
    third = source.start_bridge("third")
    source.await_full_order("third")
    source.produce([(b"account-1", HELD), *events(100)])
    client.purge("handler:order_filler")
    client.resume("handler:order_filler")

    [held, *_] = until(
        lambda: [run for run in source.runs() if run.value == checksum(HELD)], "a task is held", WITHIN_S
    )
    source.produce(events(200))
    source.local.kill(held.node)
    source.produce(events(300))
    until(lambda: sum(run.task == held.task for run in source.runs()) > 1, "the held task runs again", WITHIN_S)
    Path(f"{source.file}.gate").touch()
    until(lambda: not source.uncommitted(), "the third bridge has caught up", WITHIN_S)

    suspended.send_signal(signal.SIGCONT)
    third.kill()
    third.wait(WITHIN_S)
    source.produce(events(400))
    source.await_tasks()
    source.assert_one_task_each_in_order(source.produced)
    source.local.start_node(held.node)
