"""The thread of the delay tiers with a real broker and a wall clock that is set: what is due is due by it, also when it ends."""

from __future__ import annotations

import contextlib
import logging
import queue
import time
from collections.abc import Callable, Iterator

import pytest
from confluent_kafka import Consumer, TopicPartition

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.queries.span_reader import read_record_keys
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer, delay_consumer
from quorate.cluster.node.delays.delayer import Delayer
from quorate.cluster.values.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.envelope import Envelope, decode_key, encode_envelope, encode_key
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.records import RawRecords, RecordPlace
from quorate.cluster.values.topics import DUE, PARTITIONS, all_topics, delay_group, delay_topic, task_topic

pytestmark = [pytest.mark.integration, pytest.mark.timeout(120)]

WITHIN_S = 30.0


class Basin:
    """Takes what fires, if it has room, and keeps it open."""

    def __init__(self) -> None:
        self.room = 1000
        self.records: queue.SimpleQueue[RawRecords] = queue.SimpleQueue()
        self.lost: list[RecordPlace] = []

    def take_fired(self, lane: str, wanted: int, held: int) -> int:
        return min(wanted, self.room)

    def deliver(self, records: RawRecords) -> None:
        self.records.put(records)

    def revoked(self, place: RecordPlace) -> None:
        self.lost.append(place)

    def is_running(self, key: int) -> bool:
        return True


class Clock:
    """The machine's, set by `ahead_s`."""

    def __init__(self) -> None:
        self.ahead_s = 0.0

    def __call__(self) -> float:
        return time.time() + self.ahead_s


class Ground:
    def __init__(self, kafka: str, prefix: str) -> None:
        self.kafka, self.prefix = kafka, prefix
        ensure_topics(kafka, all_topics(prefix))
        self.basin, self.clock = Basin(), Clock()
        self.producer = TaskProducer(kafka, acks="all", name="test")
        self.failures: queue.SimpleQueue[BaseException] = queue.SimpleQueue()
        self.claimed: set[int] = set()
        self.started: list[Delayer] = []

    def start(self) -> Delayer:
        one = Delayer(
            delay_consumer(self.kafka, group=delay_group(self.prefix), name="test"),
            self.producer,
            self.kafka,
            self.prefix,
            inlet=self.basin,
            barrier=lambda _: True,
            lane_for=lambda handler, kind: handler,
            executed=lambda keys: [False] * len(keys),
            claims=lambda keys: [key if key in self.claimed else None for key in keys],
            flushes=FlushBarrier(None),
            failed=self.failures.put,
            wall_s=self.clock,
        )
        one.start()
        self.started.append(one)
        return one

    def delay(self, key: int, after_s: float, lane: str = "cpu-short", queue: str = DUE) -> None:
        """By the machine's clock."""
        value = encode_envelope(Envelope(handler=lane, arguments=b""))
        record = encode_delayed(Delayed(int((time.time() + after_s) * 1000), queue, value))
        near = delay_topic(self.prefix, None)
        assert self.producer.produce_many([(near, encode_key(key), record)], timeout_s=WITHIN_S) == [None]

    def fired(self) -> int:
        """The next key that runs here."""
        records = self.basin.records.get(timeout=WITHIN_S)
        (key,) = records.keys
        return decode_key(key)

    def queued(self, lane: str, queue: str) -> list[int]:
        topic = task_topic(self.prefix, lane, queue)
        with contextlib.suppress(Unavailable):  # a topic that was just made has no leader yet
            return read_record_keys(self.kafka, [topic], timeout_s=WITHIN_S)
        return []

    def completed(self) -> int:
        """Of the last stretch."""
        near = delay_topic(self.prefix, None)
        reader = Consumer({"bootstrap.servers": self.kafka, "group.id": delay_group(self.prefix)})
        try:
            places = reader.committed([TopicPartition(near, each) for each in range(PARTITIONS)], timeout=10)
            return sum(max(place.offset, 0) for place in places)
        finally:
            reader.close()

    def await_true(self, is_so: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WITHIN_S
        while not is_so():
            assert time.monotonic() < deadline, "it did not come true in time"
            time.sleep(0.01)


@pytest.fixture
def ground(kafka: str, topic_prefix: str) -> Iterator[Ground]:
    made = Ground(kafka, topic_prefix)
    yield made
    for one in made.started:
        one.stop()
    made.producer.stop()
    assert made.failures.empty(), repr(made.failures.get())


def test_when_the_clock_is_set_tasks_are_due_by_the_new_time_and_the_log_says_so(
    ground: Ground, caplog: pytest.LogCaptureFixture
) -> None:
    # Given
    delayer = ground.start()
    ground.delay(3, 0.0)
    assert ground.fired() == 3
    ground.delay(1, 14.0)
    ground.await_true(lambda: delayer.counters["near"] == 1)
    # When it is set back, and another task is due soon by the old time
    with caplog.at_level(logging.WARNING):
        ground.clock.ahead_s = -8.0
        ground.delay(2, 0.5)
        ground.await_true(lambda: "by_s=-8" in caplog.text)
        ground.await_true(lambda: delayer.counters["near"] == 2)
        time.sleep(1.0)  # nothing tells that nothing happens
        assert ground.basin.records.empty()
        # When it is set ahead
        ground.clock.ahead_s = 4.0
        assert ground.fired() == 2
        ground.await_true(lambda: "by_s=12" in caplog.text)
    assert delayer.counters["near"] == 1


def test_at_its_end_nothing_fires_and_the_next_owner_fires_it_as_what_may_have_begun(ground: Ground) -> None:
    # Given one that runs, and one that is due soon
    first = ground.start()
    ground.delay(1, 0.0)
    assert ground.fired() == 1
    ground.delay(2, 10.0)
    ground.await_true(lambda: first.counters["near"] == 1)
    # When
    first.stop()
    # Then
    assert ground.basin.records.empty()
    assert len(ground.basin.lost) == 1
    ground.start()
    again = ground.basin.records.get(timeout=WITHIN_S)
    assert (again.keys, again.claim_below > 0) == ((encode_key(1),), True)
    then = ground.basin.records.get(timeout=WITHIN_S)
    assert (then.keys, then.claim_below) == ((encode_key(2),), 0)


def test_what_is_long_or_queued_again_or_finds_no_room_goes_to_its_lane(ground: Ground) -> None:
    ground.start()
    ground.delay(1, 0.0, lane="cpu-long")
    ground.delay(2, 0.0, queue="normal")
    ground.await_true(lambda: ground.queued("cpu-long", DUE) == [1])
    ground.await_true(lambda: ground.queued("cpu-short", "normal") == [2])
    ground.basin.room = 0
    ground.delay(3, 0.0)
    ground.await_true(lambda: ground.queued("cpu-short", DUE) == [3])
    assert ground.basin.records.empty()


def test_a_task_that_runs_for_long_gives_up_its_place_on_its_tier_once_it_is_claimed(ground: Ground) -> None:
    # Given a run that does not end, and one that has
    ground.start()
    ground.delay(1, 0.0)
    assert ground.fired() == 1
    # When
    ground.await_true(lambda: len(ground.basin.lost) == 1)
    assert ground.queued("cpu-short", DUE) == []
    ground.claimed.add(1)
    # Then: whoever reads it in its lane asks the ledger first
    ground.await_true(lambda: ground.queued("cpu-short", DUE) == [1])
    ground.await_true(lambda: ground.completed() == 1)
