"""The unfinished records of the legacy topics are copied to the task topic once, on a real broker."""

from __future__ import annotations

import threading

import msgpack
import pytest
from confluent_kafka import Producer

from quorate.cluster.kafka.queries.search import read_topic
from quorate.cluster.kafka.topics.legacy_topics import has_legacy_records, migrate_legacy_topics
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.envelope import Envelope, decode_key, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import lane_topic, tasks_topic
from tests.integration.topics.test_lag import commit, fill

pytestmark = pytest.mark.slow

WITHIN_S = 20.0
ENVELOPE = encode_envelope(Envelope(handler="a", arguments=b"", submitted_ms=1))


def test_only_unfinished_records_are_copied_with_their_lane_and_priority(kafka, topic_prefix):
    tasks, parked = tasks_topic(topic_prefix), f"{topic_prefix}.parked"
    never, old, both = (lane_topic(topic_prefix, "io-long", priority) for priority in ("high", "normal", "low"))
    ensure_topics(kafka, [tasks, never, old, both, parked])
    writer = Producer({"bootstrap.servers": kafka})
    for first_key, topic in ((10, never), (20, old), (30, both)):
        for key in range(first_key, first_key + 3):
            writer.produce(topic, ENVELOPE, encode_key(key), partition=0)
    writer.produce(parked, msgpack.packb([both, ENVELOPE]), encode_key(40))
    writer.produce(parked, b"damaged", encode_key(41))
    assert writer.flush(WITHIN_S) == 0
    for group, topic, offset in ((old, old, 1), (both, both, 1), (tasks, both, 2)):
        commit(kafka, group, topic, offset)
    access, stopping = KafkaAccess(kafka), threading.Event()
    producer = TaskProducer(access, acks="all", name="test")
    try:
        stopping.set()
        with pytest.raises(Unavailable, match="stopping"):
            migrate_legacy_topics(access, topic_prefix, producer, stopping)
        stopping.clear()
        for _ in range(2):
            migrate_legacy_topics(access, topic_prefix, producer, stopping)
    finally:
        producer.stop()

    priorities = {10: "high", 11: "high", 12: "high", 21: "normal", 22: "normal", 32: "low", 40: "low"}
    expected = [(key, header_of(QueueId("a", "", each, "io-long")) + ENVELOPE) for key, each in priorities.items()]
    copies = sorted((decode_key(record.key), record.value) for record in read_topic(kafka, tasks, WITHIN_S))
    assert copies == [*expected, (41, b"damaged")]
    assert [record for topic in (never, old, both, parked) for record in read_topic(kafka, topic, WITHIN_S)] == []


def test_a_migration_that_ended_before_its_deletion_is_finished_without_new_copies(kafka, topic_prefix):
    access, tasks, legacy = KafkaAccess(kafka), tasks_topic(topic_prefix), lane_topic(topic_prefix, "io-long", "low")
    ensure_topics(kafka, [tasks])
    assert not has_legacy_records(access, topic_prefix)
    fill(kafka, legacy, 3)
    commit(kafka, tasks, legacy, 3)
    assert has_legacy_records(access, topic_prefix)

    migrate_legacy_topics(access, topic_prefix, None, threading.Event())  # any copy would need the producer

    assert not has_legacy_records(access, topic_prefix)
