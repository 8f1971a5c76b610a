"""Parked tasks on a real broker: what is free goes to its lane, what is purged is cancelled, what is paused stays, nothing is lost."""

from __future__ import annotations

import contextlib
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

import pytest
from confluent_kafka import Consumer, TopicPartition

from quorate.cluster.engine.members.missing_handlers import ParkedSeen
from quorate.cluster.engine.parked.parked_copies import Standing
from quorate.cluster.engine.parked.parked_partition import SWEEP_RECORDS_MIN
from quorate.cluster.engine.tables.operator_rules import NO_RULES, OperatorRules
from quorate.cluster.engine.tables.renames import Rename
from quorate.cluster.kafka.access.kafka_retry import stands_between
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.queries.span_reader import read_record_keys
from quorate.cluster.kafka.queries.topic_slice import TopicSlice
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer, group_consumer
from quorate.cluster.node.flow.run_notes import RunNotes
from quorate.cluster.node.parked_reader import ParkedReader
from quorate.cluster.values.envelope import (
    CLAIMED,
    GUARANTEE,
    Envelope,
    decode_envelope,
    decode_key,
    encode_envelope,
    encode_key,
    encode_task,
)
from quorate.cluster.values.parked_record import encode_parked
from quorate.cluster.values.topics import PARTITIONS, all_topics, dead_topic, parked_topic, task_topic

pytestmark = [pytest.mark.integration, pytest.mark.timeout(90)]
WITHIN_S = 30.0
PAUSED = OperatorRules(paused=frozenset({"held"}))


def until(is_so: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not is_so():
        assert time.monotonic() < deadline, f"not within {WITHIN_S:g} s: {what}"
        time.sleep(0.05)


class Parking:
    """A parked topic with readers around it; the ledger is a set."""

    def __init__(self, kafka: str, prefix: str, ended: contextlib.ExitStack) -> None:
        self.kafka, self.prefix, self._ended = kafka, prefix, ended
        ensure_topics(kafka, all_topics(prefix))
        self.producer = TaskProducer(kafka, acks="all", name="test")
        ended.callback(self.producer.stop)
        self.rules = PAUSED
        self.handlers = {"held", "other", "claimed"}
        self.executed: set[int] = set()
        self.standings: dict[int, Standing] = {}
        self.doubts_ended = 0
        self.asked: Counter[int] = Counter()  # how often where the key of a copy stands
        self.cancelled: set[int] = set()
        self.refuses_cancels = 0
        self.is_behind_barrier = threading.Event()
        self.is_behind_barrier.set()
        self.barriers_refused = 0
        self.failures: list[BaseException] = []

    def reader(self, name: str = "a") -> ParkedReader:
        started = ParkedReader(
            group_consumer(self.kafka, group=parked_topic(self.prefix), name=name),
            self.producer,
            self.kafka,
            self.prefix,
            RunNotes(),
            rules=lambda: self.rules,
            lane_for=lambda handler, kind: "io-long" if kind == "slow" else "cpu-short",
            executed=lambda keys: [key in self.executed for key in keys],
            standings=self._standings,
            doubts_ended=lambda: self.doubts_ended,
            cancel=self._cancel,
            barrier=self._barrier,
            flushes=FlushBarrier(None),
            failed=self.failures.append,
            handlers=lambda: self.handlers,
        )
        started.start()
        self._ended.callback(started.stop)
        return started

    def park(self, keys: Sequence[int], handler: str = "held", kind: str = "", lane: str = "cpu-short") -> None:
        origin = task_topic(self.prefix, lane, "low")
        records = [
            (
                parked_topic(self.prefix),
                encode_key(key),
                encode_parked(origin, encode_task(handler, kind, b"", 0, submitted_ms=1000)),
            )
            for key in keys
        ]
        assert not any(self.producer.produce_many(records, timeout_s=WITHIN_S))

    def park_copies(self, keys: Sequence[int], *, after: int = 0, partition: int | None = None) -> None:
        """Park copies of claimed tasks, in `partition` or else in the partitions of their keys."""
        envelope = Envelope(handler="claimed", arguments=b"", after=after, submitted_ms=1000, options={CLAIMED: True})
        value = encode_parked(task_topic(self.prefix, "cpu-short", "low"), encode_envelope(envelope))
        records = [(encode_key(key), value) for key in keys]
        answers: list[tuple[int, str | None]] = []
        self.producer.send(parked_topic(self.prefix), records, answers.extend, partition)
        until(lambda: len(answers) == len(records), "Kafka has answered for every copy")
        assert not any(reason for _, reason in answers)

    def in_lane(self, lane: str = "cpu-short") -> list[int]:
        topics = [task_topic(self.prefix, lane, "low")]
        return sorted(read_record_keys(self.kafka, topics, timeout_s=WITHIN_S))

    def left(self) -> int:
        """Records that still stand in the parked topic."""
        asking = Consumer({"bootstrap.servers": self.kafka, "group.id": "unused"})
        try:
            parts = [TopicPartition(parked_topic(self.prefix), number) for number in range(PARTITIONS)]
            marks = [stands_between(asking, part, WITHIN_S) for part in parts]
            return sum(high - low for low, high in marks)
        finally:
            asking.close()

    def _standings(self, keys: Sequence[int]) -> list[Standing]:
        self.asked.update(keys)
        return [Standing.EXECUTED if key in self.executed else self.standings.get(key, Standing.FREE) for key in keys]

    def _barrier(self, timeout_s: float) -> bool:
        self.barriers_refused += not self.is_behind_barrier.is_set()
        return self.is_behind_barrier.is_set()

    def _cancel(self, keys: Sequence[int]) -> bool:
        if self.refuses_cancels:
            self.refuses_cancels -= 1
            return False
        self.cancelled.update(keys)
        return True


@pytest.fixture
def parking(kafka: str, topic_prefix: str) -> Iterator[Parking]:
    with contextlib.ExitStack() as ended:
        made = Parking(kafka, topic_prefix, ended)
        yield made
    assert not made.failures


def test_what_is_free_goes_to_the_lane_of_today_with_its_priority_and_what_is_paused_stays(parking: Parking) -> None:
    # Given
    parking.park(range(1, 101))
    parking.park(range(101, 151), handler="other", kind="slow")
    # When
    reader = parking.reader()
    until(lambda: reader.counters["parked_freed"] == 50, "the other handler's tasks are out")
    # Then
    assert parking.in_lane("io-long") == list(range(101, 151))
    assert parking.in_lane() == []
    # When
    parking.rules = NO_RULES
    until(lambda: reader.counters["parked_freed"] == 150, "all are out")
    # Then
    assert parking.in_lane() == list(range(1, 101))
    until(lambda: parking.left() == 0, "what was completed is deleted")


def test_what_is_parked_by_a_node_that_did_not_hear_of_the_resume_is_met_without_waiting(parking: Parking) -> None:
    parking.rules = NO_RULES
    reader = parking.reader()
    parking.park([1])
    until(lambda: reader.counters["parked_freed"] == 1, "the first is out")
    parking.park([2, 3])
    until(lambda: reader.counters["parked_freed"] == 3, "those that came later are out")
    assert parking.in_lane() == [1, 2, 3]


def test_purged_tasks_are_cancelled_also_when_the_ledger_does_not_answer_at_once(parking: Parking) -> None:
    parking.park(range(1, 51))
    parking.park([51], lane="io-short")
    parking.refuses_cancels = 2
    parking.rules = OperatorRules(
        paused=frozenset({"held"}), purged_handlers={"held": 999}, purged_lanes={"cpu-short": 1000}
    )
    parking.reader()
    until(lambda: parking.cancelled == set(range(1, 51)), "all of the lane are cancelled")
    assert parking.in_lane() == []
    parking.rules = NO_RULES
    until(lambda: parking.in_lane() == [51], "the other lane's task runs")


def test_what_was_executed_meanwhile_goes_nowhere(parking: Parking) -> None:
    parking.park([1, 2])
    parking.executed = {1}
    parking.rules = NO_RULES
    parking.reader()
    until(lambda: parking.in_lane() == [2], "the open one is out")
    until(lambda: parking.left() == 0, "nothing is left")
    assert parking.in_lane() == [2]


def test_bytes_that_are_no_parked_task_go_to_the_dead_and_hold_up_nobody(parking: Parking) -> None:
    topic = parked_topic(parking.prefix)
    foreign = [(topic, encode_key(1), b"junk"), (topic, b"", b""), (topic, encode_key(2), encode_parked("x.y.z", b"?"))]
    assert not any(parking.producer.produce_many(foreign, timeout_s=WITHIN_S))
    parking.park([3], handler="other")
    parking.reader()
    until(lambda: parking.in_lane() == [3], "the task is out")

    def is_in_dead() -> bool:
        asking = Consumer({"bootstrap.servers": parking.kafka, "group.id": "unused"})
        parts = [TopicPartition(dead_topic(parking.prefix), number) for number in range(PARTITIONS)]
        ends = sum(stands_between(asking, part, WITHIN_S)[1] for part in parts)
        asking.close()
        return ends == 3

    until(is_in_dead, "three dead records")


def test_nothing_is_taken_out_before_the_barrier(parking: Parking) -> None:
    parking.is_behind_barrier.clear()
    parking.rules = NO_RULES
    parking.park([1])
    reader = parking.reader()
    until(lambda: bool(reader._fresh), "partitions are assigned")
    assert parking.in_lane() == []
    parking.is_behind_barrier.set()
    until(lambda: parking.in_lane() == [1], "it is out")


def test_readers_share_the_work_and_one_that_leaves_on_the_way_loses_nothing(parking: Parking) -> None:
    # Given
    keys = list(range(1, 5001))
    parking.park(keys)
    first, second = parking.reader("a"), parking.reader("b")
    until(lambda: bool(first._partitions) and bool(second._partitions), "both have partitions")
    # When
    parking.rules = NO_RULES
    until(lambda: first.counters["parked_freed"] > 0, "it has begun")
    first.stop()
    # Then
    until(lambda: set(parking.in_lane()) == set(keys), "all are out")
    until(lambda: parking.left() == 0, "nothing is left")


def test_a_key_in_doubt_stays_parked_until_it_is_resolved_and_is_looked_at_no_sooner(parking: Parking) -> None:
    # Given
    parking.standings = dict.fromkeys((1, 2, 3), Standing.IN_DOUBT)
    parking.park_copies([1, 2, 3, 4])
    reader = parking.reader()
    until(lambda: parking.in_lane() == [4], "what is in doubt no more is out at once")
    until(lambda: parking.asked.keys() == {1, 2, 3, 4}, "all were looked at")
    # When
    parking.standings[1] = Standing.FREE  # and nobody says so
    parking.park_copies([5])
    until(lambda: parking.in_lane() == [4, 5], "others pass")
    assert parking.asked[1] == 1
    # When
    parking.executed = {2}
    resolved_at = time.monotonic()
    parking.doubts_ended = 1
    # Then
    until(lambda: parking.in_lane() == [1, 4, 5], "what may run again is out")
    assert time.monotonic() - resolved_at < 5  # about one, on a machine that does nothing else
    until(lambda: len(reader._copies) == 1, "what was executed is dropped")
    assert reader.counters == {
        "parked_freed": 3,
        "parked_renamed": 0,
        "parked_cancelled": 0,
        "parked_again": 0,
        "parked_swept": 0,
        "parked_waiting": 1,
    }


def test_a_held_copy_waits_here_and_does_not_go_round_through_kafka(parking: Parking) -> None:
    parking.standings = {1: Standing.HELD}
    parking.park_copies([1])
    reader = parking.reader()
    until(lambda: parking.asked[1] >= 3, "it is looked at again and again")
    assert parking.in_lane() == []
    assert parking.left() == 1
    parking.standings = {}
    until(lambda: parking.in_lane() == [1], "it is out when it is held no more")
    until(lambda: parking.left() == 0, "nothing is left")
    assert reader.counters["parked_again"] == 0


def test_a_copy_superseded_from_another_partition_is_completed_in_its_own_partition(parking: Parking) -> None:
    # Given a copy of key 1 at offset 1 of partition 0
    parking.standings = {1: Standing.IN_DOUBT}
    parking.park_copies([9, 1], partition=0)
    reader = parking.reader()
    until(lambda: parking.asked[1] == 1, "the first copy waits")
    # When partition 1 gets a second copy of key 1, and another task at offset 1
    parking.park_copies([1, 2], partition=1)
    # Then
    until(lambda: parking.in_lane() == [2, 9], "the task at the same offset of the other partition is released")
    assert reader.counters["parked_waiting"] == 1
    # When
    parking.standings = {}
    parking.doubts_ended = 1
    # Then
    until(lambda: parking.left() == 0, "both partitions are completed")
    assert parking.in_lane() == [1, 2, 9]


def test_one_old_key_in_doubt_among_ten_thousand_that_pass_pins_neither_offsets_nor_memory(parking: Parking) -> None:
    # Given
    parking.standings = {1: Standing.IN_DOUBT}
    parking.park_copies([1])
    reader = parking.reader()
    until(lambda: parking.asked[1] == 1, "it waits")
    # When
    for start in range(2, 10_002, 1000):
        parking.park_copies(range(start, start + 1000))
    # Then
    until(lambda: reader.counters["parked_freed"] == 10_000, "all others passed")
    assert parking.in_lane() == list(range(2, 10_002))
    assert len(reader._copies) == 1
    until(lambda: parking.left() <= 2 * SWEEP_RECORDS_MIN, "what lay behind it is deleted")
    assert sum(len(each.done) for each in reader._partitions.values()) <= 2 * SWEEP_RECORDS_MIN
    assert reader.counters["parked_again"] <= 10
    # When
    parking.standings = {}
    parking.doubts_ended += 1
    until(lambda: 1 in parking.in_lane(), "resolved, it passes")
    until(lambda: parking.left() == 0, "nothing is left")


def test_a_pause_keeps_a_copy_and_a_resume_lets_it_out(parking: Parking) -> None:
    parking.rules = OperatorRules(paused=frozenset({"claimed"}))
    parking.park_copies([1])
    reader = parking.reader()
    until(lambda: parking.asked[1] == 1, "it was looked at")
    until(lambda: not reader._copies, "as any paused one it costs no memory")
    parking.rules = NO_RULES
    until(lambda: parking.in_lane() == [1], "it is out")


def test_renamed_tasks_go_to_the_new_handler_behind_a_barrier_and_those_that_have_begun_keep_their_promise(
    parking: Parking,
) -> None:
    # Given tasks of a handler that is gone: never begun, begun and held, begun by a session that has ended
    parking.handlers = {"held", "claimed"}
    parking.park([1, 2, 3], handler="gone")
    parking.standings = {2: Standing.HELD, 3: Standing.BEGUN}
    reader = parking.reader()
    until(lambda: reader.seen == ParkedSeen({"gone": 3}, PARTITIONS), "they are counted")
    # When
    parking.is_behind_barrier.clear()
    parking.rules = OperatorRules(renames={"gone": Rename("gone", "claimed", at_ms=2000)})
    until(lambda: parking.barriers_refused >= 2, "the ledger is asked, and again")
    assert parking.in_lane() == []
    parking.is_behind_barrier.set()
    # Then
    until(lambda: parking.in_lane() == [1, 3], "those that nobody has are out")
    parking.executed = {2}
    until(lambda: reader.seen.tasks == {}, "the last one was executed by who had it")
    with TopicSlice(parking.kafka, task_topic(parking.prefix, "cpu-short", "low"), timeout_s=WITHIN_S) as lane:
        found = {decode_key(one.key): decode_envelope(one.value) for one in lane.records("")}
    assert {key: (one.handler, one.options.get(GUARANTEE)) for key, one in found.items()} == {
        1: ("claimed", None),
        3: ("claimed", "at-most-once"),
    }


def test_a_reader_that_takes_over_keeps_what_is_in_doubt_and_lets_out_what_is_free(parking: Parking) -> None:
    parking.standings = dict.fromkeys(range(1, 51), Standing.IN_DOUBT)
    parking.park_copies(range(1, 51))
    first = parking.reader("a")
    until(lambda: len(first._copies) == 50, "all wait")
    first.stop()
    second = parking.reader("b")
    until(lambda: len(second._copies) == 50, "all wait with the next one")
    assert parking.in_lane() == []
    parking.standings = {}
    parking.doubts_ended = 1
    until(lambda: parking.in_lane() == list(range(1, 51)), "all are out")
