"""The log scanner against a real broker: it reads everything once, and saves only what is safe to save."""

from __future__ import annotations

import random
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewPartitions, NewTopic
from pyroaring import BitMap64

from quorate.cluster.kafka.consuming.consumers import assigned_consumer
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.values.formats.checkpoint import Checkpoint, OpenOffsets, Pointer, parse_pointer
from quorate.cluster.values.formats.log_record import RecordGroup
from quorate.cluster.values.log.log_events import Closed, Fetched, Opened, Progress, Scanned
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.queues import UNREADABLE
from quorate.cluster.values.log.topics import tasks_topic
from tests.integration.dispatch.scanned_log import GRANT, QUEUE, WITHIN_S, ScannedLog, commit, committed, store
from tests.waiting import until

pytestmark = pytest.mark.slow

RECORDS = 400
KEYS = list(range(RECORDS))  # each key equals its offset


@pytest.fixture
def admin(kafka: str) -> AdminClient:
    return AdminClient({"bootstrap.servers": kafka, "log_level": 0})


def create(admin: AdminClient, topic: str) -> str:
    admin.create_topics([NewTopic(topic, 2, 1)])[topic].result(WITHIN_S)
    return topic


@pytest.fixture
def topic(kafka: str, admin: AdminClient, topic_prefix: str) -> str:
    name = create(admin, tasks_topic(topic_prefix))
    store(kafka, name, KEYS)
    return name


@pytest.fixture
def log(kafka: str, topic: str, topic_prefix: str) -> Iterator[ScannedLog]:
    with ScannedLog(kafka, topic_prefix) as started:
        yield started


def checkpoint_of(*offsets: int, position: int = RECORDS) -> Checkpoint:
    return Checkpoint(position, 0, [OpenOffsets(QUEUE, 1, 4, BitMap64(offsets))])


def offsets_of(fetched: Fetched) -> list[int]:
    return [offset for group in fetched.groups for offset in group.offsets]


def test_scanning_waits_for_capacity_and_then_reads_each_record_once(log: ScannedLog, kafka: str, topic: str) -> None:
    log.is_full = True
    opened = log.open()
    assert opened[1:] == (0, RECORDS, None, True)
    assert all(log.refusals.acquire(timeout=WITHIN_S) for _ in range(8))
    assert log.keys() == []
    log.is_full = False
    store(kafka, topic, [RECORDS])
    assert log.await_keys(RECORDS + 1) == [*KEYS, RECORDS]
    assert log.of(Scanned)[-1].position == log.scanner.counters["scanned_records"] == RECORDS + 1


def test_a_record_without_key_and_value_is_unreadable(log: ScannedLog, kafka: str, topic: str) -> None:
    producer = Producer({"bootstrap.servers": kafka})
    producer.produce(topic, partition=1)
    assert producer.flush(WITHIN_S) == 0
    log.scanner.assign({1: GRANT})
    assert until(lambda: log.of(Scanned))[0].groups == [RecordGroup(UNREADABLE, [0], [b""], [b""])]


def test_a_large_backlog_does_not_starve_another_partition(log: ScannedLog, kafka: str, topic: str) -> None:
    store(kafka, topic, range(RECORDS, 30_000), value=bytes(1_000))
    store(kafka, topic, [1_000_000], number=1)
    log.scanner.assign({0: GRANT, 1: GRANT})
    assert log.await_keys(30_001).index(1_000_000) < 20_000


def test_progress_of_a_lost_assignment_is_not_committed(
    log: ScannedLog, kafka: str, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.cluster.kafka.consuming.log_scanner.STOP_S", WITHIN_S)
    lost = log.open()
    log.await_keys(RECORDS)
    opened = log.open(Grant(2, is_clean=False))
    assert log.of(Closed) == [Closed(lost.partition)]
    assert not opened.is_clean
    assert log.await_keys(RECORDS, opened) == KEYS
    log.scanner.save(Progress(opened.partition, 5))
    log.scanner.save(Progress(lost.partition, RECORDS))
    log.scanner.stop()
    assert committed(kafka, topic).offset == 5


def test_the_next_owner_starts_at_the_committed_offset(log: ScannedLog, kafka: str, topic: str) -> None:
    first = log.open()
    log.await_keys(RECORDS)
    log.hand_over(Progress(first.partition, 150))
    assert committed(kafka, topic).offset == 150
    second = log.open(Grant(2, is_clean=True))
    assert second[1:] == (150, RECORDS, None, True)
    assert log.await_keys(RECORDS - 150, second) == KEYS[150:]


def test_the_next_owner_starts_from_a_checkpoint_of_several_pieces(log: ScannedLog, kafka: str, topic: str) -> None:
    first = log.open()
    log.await_keys(RECORDS)
    chance = random.Random(1)
    queues = [OpenOffsets(QUEUE._replace(tenant=chance.randbytes(3000).hex()), 1, 4, BitMap64([n])) for n in KEYS[7:]]
    checkpoint = Checkpoint(RECORDS, 99, queues)
    log.hand_over(Progress(first.partition, 7, checkpoint))
    store(kafka, topic, [1000])
    second = log.open(Grant(2, is_clean=True))
    assert second.end > RECORDS + 2
    assert (second.start, second.checkpoint) == (7, checkpoint)
    assert log.await_keys(1, second) == [1000]


def test_a_commit_points_to_a_checkpoint_until_it_passes_it(log: ScannedLog, kafka: str, topic: str) -> None:
    first = log.open()
    log.await_keys(RECORDS)
    log.scanner.save(Progress(first.partition, 7, checkpoint_of(7, 300)))
    until(lambda: parse_pointer(committed(kafka, topic).metadata or ""))
    log.hand_over(Progress(first.partition, 300))
    second = log.open(Grant(2, is_clean=True))
    assert second.checkpoint == checkpoint_of(300)
    assert until(lambda: [each[1:3] for each in log.of(Scanned) if each.partition == second.partition]) == [([], 401)]
    assert log.of(Scanned)[-1].checkpoint_bytes > 0
    log.scanner.save(Progress(second.partition, 401, Checkpoint(401, 0, [])))
    until(lambda: committed(kafka, topic).offset == 401)
    assert not committed(kafka, topic).metadata
    assert log.scanner.counters["checkpoints"] == 1


@pytest.mark.parametrize("metadata", ["foreign", Pointer(1, 9, 9, 20).metadata, Pointer(1, 900, 900, 901).metadata])
def test_a_pointer_to_no_checkpoint_is_ignored(log: ScannedLog, kafka: str, topic: str, metadata: str) -> None:
    commit(kafka, topic, TopicPartition(topic, 0, 5, metadata))
    assert log.open()[1:4] == (5, RECORDS, None)
    assert log.await_keys(RECORDS - 5) == KEYS[5:]


def test_progress_waits_for_a_flush_that_began_after_it(kafka: str, topic: str, topic_prefix: str) -> None:
    begun: list[Future[None]] = []

    def flush() -> Future[None]:
        begun.append(Future())
        return begun[-1]

    with ScannedLog(kafka, topic_prefix, FlushBarrier(flush)) as log:
        partition = log.open().partition
        log.await_keys(RECORDS)
        log.scanner.save(Progress(partition, 10))
        log.scanner.save(Progress(partition, 20, checkpoint_of(20)))
        log.scanner.save(Progress(partition, 20))
        until(lambda: committed(kafka, topic).offset == 0)
        begun[0].set_result(None)
        until(lambda: len(begun) == 2 and committed(kafka, topic).offset == 10)
        assert log.scanner.counters["checkpoints"] == 0
        begun[1].set_result(None)
        until(lambda: committed(kafka, topic).metadata)
        assert committed(kafka, topic).offset == 20
        # A handover does not wait forever for a flush
        log.hand_over(Progress(partition, 30), within_s=1.0)
        assert committed(kafka, topic).offset == 20
        begun[2].set_result(None)


def test_an_added_partition_is_counted_and_opened(log: ScannedLog, admin: AdminClient, topic: str) -> None:
    log.scanner.assign({2: GRANT})
    until(lambda: log.scanner.partition_count == 2)
    admin.create_partitions([NewPartitions(topic, 3)])[topic].result(WITHIN_S)
    assert until(lambda: log.of(Opened))[0].partition[:2] == (topic, 2)
    assert log.scanner.partition_count == 3


def test_any_range_is_read_again_without_owning_the_partition(log: ScannedLog, kafka: str, topic: str) -> None:
    store(kafka, topic, [1000], number=1)
    for first, stop in ((10, 20), (20, 30), (50, 60), (0, 5), (399, 400)):
        fetched = log.reread(topic, first, stop)
        assert (offsets_of(fetched), fetched.stop) == (KEYS[first:stop], stop)
    assert offsets_of(log.reread(topic, 0, 1, number=1)) == [0]
    one = log.reread(topic, 7, RECORDS, bytes_max=1)
    assert ([group.values for group in one.groups], one.stop) == ([[b"body"]], 8)
    assert log.reread(topic, 0, 2 * RECORDS).stop == RECORDS
    assert log.reread(topic, 900, 901)[1:] == ([], 900)
    assert log.scanner.counters["reread_bytes"] > 0


def test_only_committed_records_are_deleted(kafka: str, topic: str, topic_prefix: str) -> None:
    with ScannedLog(kafka, topic_prefix, kept_s=0.1) as log, closing(assigned_consumer(kafka, topic)) as consumer:
        partition = log.open().partition
        log.await_keys(RECORDS)
        log.scanner.save(Progress(partition, 100))
        assert until(lambda: consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=WITHIN_S)[0]) == 100
        fetched = log.reread(topic, 90, 110)
        assert (offsets_of(fetched), fetched.stop) == (KEYS[100:110], 110)


def test_a_missing_broker_is_reported_and_a_reread_fails() -> None:
    with ScannedLog(f"127.0.0.1:{free_ports(1)[0]}", "q") as log:
        assert log.reread("q.tasks", 3, 4, within_s=1.0)[1:] == ([], 3)
        assert "no Kafka broker answers" in until(lambda: log.scanner.trouble)
        assert log.scanner.refusal == "", "an outage must not make the node report that it is not ready"
        assert log.scanner.partition_count == 0
