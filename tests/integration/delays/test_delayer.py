"""The delayer with a real broker, a real ledger and an adjustable wall clock."""

from __future__ import annotations

import contextlib
import logging
import queue
import re
import tempfile
import time
from collections.abc import Iterator
from types import SimpleNamespace

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.delays import delayer as delayer_module
from quorate.cluster.node.delays.delayer import Delayer
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import (
    CLAIMED,
    Envelope,
    decode_envelope,
    decode_key,
    encode_envelope,
    encode_key,
)
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source
from quorate.cluster.values.log.topics import DUE, PARTITIONS, all_topics, delay_group, delay_topic, tasks_topic
from quorate.consensus import KeyService
from tests.integration.dispatch.scanned_log import flushed
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

WITHIN_S = 30.0


def grants(epoch: int = 1, *, is_clean: bool = False, is_leaving: bool = False) -> dict[int, Grant]:
    return dict.fromkeys(range(PARTITIONS), Grant(epoch, is_clean, is_leaving))


class Inbox:
    """Records the tasks that the delayer offers, and leaves them open."""

    def __init__(self) -> None:
        self.records: queue.SimpleQueue[RawRecords] = queue.SimpleQueue()
        self.lost: list[RecordOrigin] = []

    def offer_due(self, records: RawRecords) -> None:
        self.records.put(records)

    def revoked(self, origin: RecordOrigin) -> None:
        self.lost.append(origin)


class Clock:
    """The system clock, shifted by `ahead_s`."""

    def __init__(self) -> None:
        self.ahead_s = 0.0

    def __call__(self) -> float:
        return time.time() + self.ahead_s


class DelayerHarness:
    def __init__(self, kafka: str, prefix: str) -> None:
        self.kafka, self.prefix = kafka, prefix
        ensure_topics(kafka, all_topics(prefix))
        self.inbox, self.clock = Inbox(), Clock()
        self.producer = TaskProducer(kafka, acks="all", name="test")
        self.failures: queue.SimpleQueue[BaseException] = queue.SimpleQueue()
        self._ended = contextlib.ExitStack()
        self._ended.callback(self.producer.stop)
        folder = self._ended.enter_context(tempfile.TemporaryDirectory())
        self.keys = self._ended.enter_context(KeyService(free_addresses(1)[0], [], folder))
        self.keys.reserve(100)
        self.close = self._ended.close

    def start(self, *, is_clean: bool = False) -> Delayer:
        """Start a delayer that owns every partition. A handler's name is also its lane."""
        context = SimpleNamespace(
            settings=SimpleNamespace(kafka_access=self.kafka, prefix=self.prefix, name="test"),
            ledger=self.keys,
            labels=SimpleNamespace(lane_for=lambda handler, kind: handler),
            failed=self.failures.put,
        )
        one = Delayer(context, self.producer, self.inbox, flushes=FlushBarrier(flushed), wall_s=self.clock)
        one.start()
        self._ended.callback(one.stop)
        one.assign(grants(is_clean=is_clean))
        return one

    def delay(self, key: int, after_s: float, lane: str = "cpu-short", queue: str = DUE) -> None:
        """Store a task that is due in `after_s` seconds by the system clock."""
        value = encode_envelope(Envelope(handler=lane, arguments=b""))
        record = encode_delayed(Delayed(int((time.time() + after_s) * 1000), queue, value))
        near = delay_topic(self.prefix, None)
        assert self.producer.produce_many([(near, encode_key(key), record)], timeout_s=WITHIN_S) == [None]

    def fired(self) -> int:
        """Wait for the next task that the delayer offers, and return its key."""
        records = self.inbox.records.get(timeout=WITHIN_S)
        (key,) = records.keys
        return decode_key(key)

    def queued(self, lane: str, priority: str, *, is_claimed: bool = False) -> list[int]:
        """Return the keys in the task topic with this lane and priority that must, or need not, be claimed."""
        topic, keys = tasks_topic(self.prefix), []
        settings = {"group.id": "unused", "enable.partition.eof": True, "fetch.wait.max.ms": 10}
        with contextlib.closing(Consumer({"bootstrap.servers": self.kafka, **settings})) as reader:
            reader.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in range(PARTITIONS)])
            ended = set()
            while len(ended) < PARTITIONS and (message := reader.poll(WITHIN_S)) is not None:
                if message.error():
                    ended.add(message.partition())
                    continue
                found, value = decode_logged(message.value())
                if (found.lane, found.priority, CLAIMED in decode_envelope(value).options) == (
                    lane,
                    priority,
                    is_claimed,
                ):
                    keys.append(decode_key(message.key()))
        return keys

    def completed(self) -> int:
        """Return the sum of the committed offsets of the final delay topic."""
        near = delay_topic(self.prefix, None)
        reader = Consumer({"bootstrap.servers": self.kafka, "group.id": delay_group(self.prefix)})
        try:
            places = reader.committed([TopicPartition(near, each) for each in range(PARTITIONS)], timeout=10)
            return sum(max(place.offset, 0) for place in places)
        finally:
            reader.close()


@pytest.fixture
def harness(kafka: str, topic_prefix: str) -> Iterator[DelayerHarness]:
    made = DelayerHarness(kafka, topic_prefix)
    yield made
    made.close()
    assert made.failures.empty(), repr(made.failures.get())


def test_a_clock_jump_shifts_due_times_and_is_logged(harness: DelayerHarness, caplog: pytest.LogCaptureFixture) -> None:
    def is_shift_logged() -> bool:
        """A pause between reading the two clocks distorts one jump, and the next one makes up for it."""
        logged_s = sum(map(float, re.findall(r"clock_jumped by_s=(-?[\d.]+)", caplog.text)))
        return abs(logged_s - harness.clock.ahead_s) < 0.5

    # Given
    delayer = harness.start()
    harness.delay(3, 0.0)
    assert harness.fired() == 3
    harness.delay(1, 14.0)
    until(lambda: delayer.counters["near"] == 1)
    # When the clock is set back, and another task is due soon by the old time
    with caplog.at_level(logging.WARNING):
        harness.clock.ahead_s = -8.0
        harness.delay(2, 0.5)
        until(is_shift_logged)
        until(lambda: delayer.counters["near"] == 2)
        time.sleep(1.0)  # there is no event to wait for when nothing should happen
        assert harness.inbox.records.empty()
        # When the clock is set forward
        harness.clock.ahead_s = 4.0
        assert harness.fired() == 2
        until(is_shift_logged)
    assert delayer.counters["near"] == 1


def test_after_a_stop_the_next_owner_treats_an_offered_task_as_possibly_started(harness: DelayerHarness) -> None:
    # Given a running task, and a task that is due soon
    first = harness.start()
    harness.delay(1, 0.0)
    assert harness.fired() == 1
    harness.delay(2, 14.0)
    until(lambda: first.counters["near"] == 1)
    # When
    first.stop()
    # Then
    assert harness.inbox.records.empty()
    assert len(harness.inbox.lost) == 1
    harness.start()
    again = harness.inbox.records.get(timeout=WITHIN_S)
    assert (again.keys, again.suspect_below > 0) == ((encode_key(1),), True)
    harness.clock.ahead_s = 20.0
    then = harness.inbox.records.get(timeout=WITHIN_S)
    assert (then.keys, then.suspect_below) == ((encode_key(2),), 0)


def test_long_requeued_and_returned_tasks_go_to_the_task_topic(harness: DelayerHarness) -> None:
    delayer = harness.start()
    harness.delay(1, 0.0, lane="cpu-long")
    harness.delay(2, 0.0, queue="normal")
    until(lambda: harness.queued("cpu-long", DUE) == [1])
    until(lambda: harness.queued("cpu-short", "normal") == [2])
    for key, was_dispatched in ((3, False), (4, True)):
        harness.delay(key, 0.0)
        offered = harness.inbox.records.get(timeout=WITHIN_S)
        assert (offered.origin.source, offered.origin.queue.priority) == (Source.TIER, DUE)
        delayer.give_back(offered.origin, offered.offsets, was_dispatched)
    until(lambda: harness.completed() == 4)
    assert harness.queued("cpu-short", DUE) == [3]
    assert harness.queued("cpu-short", DUE, is_claimed=True) == [4]
    assert harness.inbox.records.empty()


def test_a_long_running_task_releases_its_tier_offset_once_claimed(harness: DelayerHarness) -> None:
    # Given a run that does not end
    harness.start()
    harness.delay(1, 0.0)
    assert harness.fired() == 1
    # When
    until(lambda: len(harness.inbox.lost) == 1)
    assert harness.queued("cpu-short", DUE, is_claimed=True) == []
    harness.keys.claim([(1, 0)])
    # Then the reader of the task topic must ask the ledger first
    until(lambda: harness.queued("cpu-short", DUE, is_claimed=True) == [1])
    until(lambda: harness.completed() == 1)


def test_a_handover_waits_until_running_tasks_are_claimed_and_leaves_the_rest_to_the_next_owner(
    harness: DelayerHarness,
) -> None:
    # Given a running task, and one that is not due yet
    first = harness.start()
    harness.delay(1, 0.0)
    running = harness.inbox.records.get(timeout=WITHIN_S).origin
    harness.delay(2, 14.0)
    until(lambda: first.counters["near"] == 1)
    # When
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(delayer_module, "HANDOVER_COMMIT_TIMEOUT_S", 10.0)  # an overdue handover skips the commit
        first.assign(grants(is_leaving=True))
        until(lambda: all(first.has_released(n, 1) for n in range(PARTITIONS) if n != running.partition))
    # Then
    assert (harness.inbox.lost, first.has_released(running.partition, 1)) == ([running], False)
    harness.keys.claim([(1, 0)])
    until(lambda: first.has_released(running.partition, 1))
    assert (harness.completed(), harness.queued("cpu-short", DUE, is_claimed=True)) == (1, [1])
    # When the same node gets the partitions back after the other task is due
    harness.clock.ahead_s = 20.0
    first.assign(grants(2, is_clean=True))
    offered = harness.inbox.records.get(timeout=WITHIN_S)
    assert (offered.keys, offered.suspect_below) == ((encode_key(2),), 0)


def test_commits_are_repeated_until_members_of_an_earlier_version_have_left_the_group(
    harness: DelayerHarness, caplog: pytest.LogCaptureFixture
) -> None:
    # Given
    settings = {
        "bootstrap.servers": harness.kafka,
        "group.id": delay_group(harness.prefix),
        "enable.auto.commit": False,
    }
    with contextlib.closing(Consumer(settings)) as member:
        member.subscribe([delay_topic(harness.prefix, None)])
        until(lambda: member.poll(0.05) is None and bool(member.assignment()))
        harness.start()
        harness.delay(1, 0.0, queue="normal")
        until(lambda: "delay_offsets_not_committed" in caplog.text)
        # Then reading continues
        harness.delay(2, 0.0, queue="normal")
        until(lambda: sorted(harness.queued("cpu-short", "normal")) == [1, 2])
        assert harness.completed() == 0
    # When the member has left
    until(lambda: harness.completed() == 2)
