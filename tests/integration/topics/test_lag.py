"""Tests reading the backlog (consumer lag) from a real broker."""

from __future__ import annotations

from contextlib import closing

import pytest
from confluent_kafka import Producer, TopicPartition
from pyroaring import BitMap64

from quorate.cluster.kafka.queries.group_offsets import committed_offsets, offsets_client
from quorate.cluster.kafka.queries.lag import LagReader, TopicEnds
from quorate.cluster.kafka.queries.open_records import uncompleted_tasks
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.checkpoint import Checkpoint, OpenOffsets, Pointer, encode_checkpoint
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import PARTITIONS, delay_topics, tasks_topic

pytestmark = pytest.mark.slow


def fill(kafka: str, topic: str, records: int) -> None:
    """Create the topic, and write the records to partition 0."""
    ensure_topics(kafka, [topic])
    producer = Producer({"bootstrap.servers": kafka})
    for _ in range(records):
        producer.produce(topic, b"value", partition=0)
    assert producer.flush(20) == 0


def commit(kafka: str, group: str, topic: str, offset: int, metadata: str = "") -> None:
    with closing(offsets_client(KafkaAccess.of(kafka), group)) as client:
        committed_offsets(client, [TopicPartition(topic, 0)], 20.0)  # waits for the coordinator
        client.commit(offsets=[TopicPartition(topic, 0, offset, metadata)], asynchronous=False)


def test_tasks_that_the_committed_checkpoint_shows_as_finished_are_not_counted(kafka: str, topic_prefix: str) -> None:
    # Given five tasks and a checkpoint of the first four, of which offsets 0 and 2 are unfinished
    topic, queue = tasks_topic(topic_prefix), QueueId("mail")
    ensure_topics(kafka, [topic])
    [piece] = encode_checkpoint(Checkpoint(4, 0, [OpenOffsets(queue, 0, 10, BitMap64([0, 2]))]), 7)
    producer = Producer({"bootstrap.servers": kafka, "max.in.flight": 1})
    for key in range(1, 6):
        producer.produce(topic, header_of(queue) + b"envelope", key.to_bytes(8, "big"), partition=0)
    producer.produce(topic, piece, b"checkpoint", partition=0)
    assert producer.flush(20) == 0

    for pointer, expected in ((Pointer(7, 4, 5, 6), 3), (Pointer(8, 4, 5, 6), 5)):  # the second points to nothing
        commit(kafka, topic, topic, 0, pointer.metadata)
        assert uncompleted_tasks(kafka, topic_prefix, lambda _: False, timeout_s=20.0) == {"mail": expected}


def test_delayed_tasks_are_counted_unless_they_are_executed(kafka: str, topic_prefix: str) -> None:
    tier, *_ = delay_topics(topic_prefix)
    ensure_topics(kafka, [tier])
    value = encode_delayed(
        Delayed(1, "normal", encode_envelope(Envelope(handler="mail", arguments=b"", submitted_ms=1)))
    )
    producer = Producer({"bootstrap.servers": kafka})
    for key in (1, 2, 2):
        producer.produce(tier, value, encode_key(key), partition=0)
    assert producer.flush(20) == 0
    assert uncompleted_tasks(kafka, topic_prefix, lambda key: key == 1, timeout_s=20.0) == {"mail": 1}


def test_lag_counts_all_uncommitted_records(kafka: str, topic_prefix: str) -> None:
    # Given ten records each, four of the second topic's committed
    never, some = f"{topic_prefix}.never", f"{topic_prefix}.some"
    for topic in (never, some):
        fill(kafka, topic, 10)
    commit(kafka, topic_prefix, some, 4)

    # When the backlog is read
    reader = LagReader(kafka, topic_prefix, [never, some])
    lags = reader.read(20.0)
    reader.close()

    # Then the uncommitted records are counted
    assert lags == {never: 10, some: 6}


def test_lag_can_be_read_from_a_broker_that_has_just_started(broker: DevBroker, topic_prefix: str) -> None:
    """Its coordinators are still loading, and an AdminClient that requests offsets then crashes the process."""
    topics = [f"{topic_prefix}.{number}" for number in range(6)]
    for topic in topics:
        fill(broker.bootstrap, topic, 1)
    reader = LagReader(broker.bootstrap, topic_prefix, topics)
    assert reader.read(20.0) == dict.fromkeys(topics, 1)
    reader.close()


def test_lag_reader_survives_a_broker_restart(broker: DevBroker, topic_prefix: str) -> None:
    fill(broker.bootstrap, topic_prefix, 3)
    reader = LagReader(broker.bootstrap, topic_prefix, [topic_prefix])
    assert reader.read(20.0) == {topic_prefix: 3}
    broker.restart()
    assert reader.read(20.0) == {topic_prefix: 3}
    reader.close()


def test_reading_end_offsets_waits_for_the_leader_of_a_new_topic(kafka: str, topic_prefix: str) -> None:
    for number in range(5):
        topic = f"{topic_prefix}.new{number}"
        ends = TopicEnds(kafka, [topic])
        ensure_topics(kafka, [topic])
        assert ends.read(20.0) == {(topic, partition): 0 for partition in range(PARTITIONS)}
