"""Tests looking up the due times of keys in a delay tier that holds many records."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, TopicPartition

from quorate.cluster.kafka.access.kafka_retry import watermarks_of
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.delays.delay_lookup import DelayLookup, Due
from quorate.cluster.node.delays.key_index import CHUNK_RECORDS
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed, record_id
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import TIER_PARTITIONS, all_topics, delay_group, delay_topic
from quorate.cluster.values.timing import WhenDue

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

WITHIN_S = 30.0
COUNT = 4 * TIER_PARTITIONS * CHUNK_RECORDS


class StoredDelays:
    """Fills the 960-second delay tier with keys from 1 up, due in key order an hour from now."""

    def __init__(self, kafka: str, prefix: str) -> None:
        self.kafka, self.prefix, self.due_ms = kafka, prefix, int(time.time() * 1000) + 3_600_000
        ensure_topics(kafka, all_topics(prefix))
        self.tier = delay_topic(prefix, 960)
        self.producer = TaskProducer(kafka, acks="all", name="test")
        self.add(range(1, COUNT + 1))
        self.lookup = DelayLookup(kafka, prefix)

    def add(self, keys: range) -> None:
        records = [
            (self.tier, encode_key(key), encode_delayed(Delayed(self.due_ms + key, "due", b"task"))) for key in keys
        ]
        assert set(self.producer.produce_many(records, timeout_s=WITHIN_S)) == {None}

    def found(self, *keys: int) -> dict[int, Due]:
        """Repeat the lookup until it is complete, because new topics have no leader at first."""
        deadline = time.monotonic() + WITHIN_S
        while not (told := self.lookup.find(keys, WITHIN_S))[1]:
            assert time.monotonic() < deadline
        return told[0]

    def due(self, *keys: int) -> dict[int, Due]:
        records = {key: Delayed(self.due_ms + key, "due", b"task") for key in keys}
        return {key: Due(one.due_ms, WhenDue.RUN, record_id(key, one)) for key, one in records.items()}

    def complete_all(self) -> None:
        member = Consumer({"bootstrap.servers": self.kafka, "group.id": delay_group(self.prefix)})
        parts = [TopicPartition(self.tier, number) for number in range(TIER_PARTITIONS)]
        for part in parts:
            part.offset = watermarks_of(member, part, WITHIN_S)[1]
        member.commit(offsets=parts, asynchronous=False)
        member.close()


@pytest.fixture
def delays(kafka: str, topic_prefix: str) -> Iterator[StoredDelays]:
    made = StoredDelays(kafka, topic_prefix)
    yield made
    made.producer.stop()


def test_lookup_finds_stored_keys_and_reports_others_as_absent(delays: StoredDelays) -> None:
    first, last, later, none = 1, COUNT, COUNT + 1, COUNT + 2
    assert delays.found(first, none) == delays.due(first)
    # Records that were already scanned are found by their offset, and new ones are scanned
    delays.add(range(later, later + 1))
    assert delays.found(last, later) == delays.due(last, later)
    # Completed records are no longer found
    delays.complete_all()
    assert delays.found(COUNT // 2) == {}


def test_a_timed_out_lookup_is_reported_as_incomplete_and_the_next_one_resumes(delays: StoredDelays) -> None:
    none, asked = COUNT + 1, 0
    found, is_whole = delays.lookup.find([none], 0.0)
    assert (found, is_whole) == ({}, False)
    while not is_whole:
        asked += 1
        assert asked < 1000
        found, is_whole = delays.lookup.find([none], 0.02)
    assert found == {}


def test_a_task_that_moves_into_an_unused_partition_during_the_lookup_is_found(delays: StoredDelays) -> None:
    key = COUNT + 1
    record = (
        delay_topic(delays.prefix, 240),
        encode_key(key),
        encode_delayed(Delayed(delays.due_ms + key, "due", b"task")),
    )

    class MovesTheTask(Consumer):
        def committed(self, *arguments, **options):
            assert delays.producer.produce_many([record], timeout_s=WITHIN_S) == [None]
            return super().committed(*arguments, **options)

    assert delays.found(1) == delays.due(1)  # from now on, the partitions have leaders
    search = delays.lookup._search
    search.consumer.close()
    search.consumer = MovesTheTask({"bootstrap.servers": delays.kafka, "group.id": delay_group(delays.prefix)})
    assert delays.found(key) == delays.due(key)
