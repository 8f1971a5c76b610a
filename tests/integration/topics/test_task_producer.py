"""The producer sends records in batches, and reports success or an error for each record."""

from __future__ import annotations

import queue
from collections.abc import Iterator
from contextlib import closing

import pytest

from quorate.cluster.kafka.consuming.whole_topics import whole_topics_consumer
from quorate.cluster.kafka.queries.record_keys import read_record_keys
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE, partition_of
from quorate.cluster.kafka.writing.producer import PRODUCER_QUEUE_RECORDS_MAX, Answer, TaskProducer
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import PARTITIONS

pytestmark = pytest.mark.slow

WITHIN_S = 20.0
TOO_LARGE = bytes(2_000_000)


@pytest.fixture
def producer(kafka: str) -> Iterator[TaskProducer]:
    made = TaskProducer(kafka, acks="all", name="test")
    yield made
    made.stop()


@pytest.fixture
def lonely() -> Iterator[TaskProducer]:
    """Yield a producer whose broker does not exist."""
    (port,) = free_ports(1)
    made = TaskProducer(f"127.0.0.1:{port}", acks="1", name="test", timeout_s=0.5)
    yield made
    made.stop(0.1)


@pytest.fixture
def patient() -> Iterator[TaskProducer]:
    """Yield a producer whose broker does not exist, and whose records do not expire during the test."""
    (port,) = free_ports(1)
    made = TaskProducer(f"127.0.0.1:{port}", acks="1", name="test", timeout_s=3600.0)
    yield made
    made.stop(0.1)


def test_an_oversized_record_fails_without_affecting_its_batch(
    producer: TaskProducer, kafka: str, topic_prefix: str
) -> None:
    topic = f"{topic_prefix}.some"
    ensure_topics(kafka, [topic])
    records = [(topic, encode_key(key), TOO_LARGE if key == 7 else b"value") for key in range(1, 21)]
    reasons = producer.produce_many(records, timeout_s=WITHIN_S)
    assert [place for place, reason in enumerate(reasons) if reason is not None] == [6]
    assert "too large" in (reasons[6] or "").lower()
    stored = sorted(read_record_keys(kafka, [topic], timeout_s=WITHIN_S))
    assert stored == [key for key in range(1, 21) if key != 7]


def test_every_record_gets_exactly_one_delivery_report(producer: TaskProducer, kafka: str, topic_prefix: str) -> None:
    topic = f"{topic_prefix}.some"
    ensure_topics(kafka, [topic])
    heard: queue.SimpleQueue[list[Answer]] = queue.SimpleQueue()
    producer.send(topic, [(encode_key(key), b"value") for key in range(1, 5001)], heard.put)
    answers: list[Answer] = []
    while len(answers) < 5000:
        answers += heard.get(timeout=WITHIN_S)
    assert sorted(place for place, _ in answers) == list(range(5000))
    assert {reason for _, reason in answers} == {None}


def test_produce_many_times_out_without_a_broker(patient: TaskProducer) -> None:
    (reason,) = patient.produce_many([("some", b"key", b"value")], timeout_s=0.2)
    assert reason == "no acknowledgement from Kafka in time"


def test_a_full_queue_refuses_the_excess_records_immediately(patient: TaskProducer) -> None:
    heard: queue.SimpleQueue[list[Answer]] = queue.SimpleQueue()
    patient.send("some", [(b"key", b"")] * (PRODUCER_QUEUE_RECORDS_MAX + 3), heard.put)
    refused = heard.get(timeout=WITHIN_S)
    assert {reason for _, reason in refused} == {"the node's Kafka producer queue is full"}
    assert [place for place, _ in refused] == [PRODUCER_QUEUE_RECORDS_MAX + n for n in range(3)]


def test_the_first_records_of_a_new_topic_go_to_the_partitions_of_their_keys(
    producer: TaskProducer, kafka: str, topic_prefix: str
) -> None:
    topic, keys = f"{topic_prefix}.tasks", [encode_key(key) for key in range(1, 4_000, 100)]
    ensure_topics(kafka, [topic])
    assert set(producer.produce_many([(topic, key, b"value") for key in keys], timeout_s=WITHIN_S)) == {None}
    with closing(whole_topics_consumer(kafka, [topic], timeout_s=WITHIN_S)) as consumer:
        found = {record.key(): record.partition() for record in consumer.consume(len(keys), WITHIN_S)}
    assert found == {key: partition_of(key, TASK_KEY_GROUP_SIZE, PARTITIONS) for key in keys}


def test_a_task_that_waits_for_the_partition_count_fails_after_the_timeout(lonely: TaskProducer) -> None:
    assert lonely.produce_many([("some", encode_key(1), b"value")], timeout_s=WITHIN_S) == ["Local: Message timed out"]
