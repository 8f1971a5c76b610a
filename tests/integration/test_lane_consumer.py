"""One consumer against a real broker: it delivers what it has credit for, and loses nothing while it has none."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future

import pytest
from confluent_kafka import Consumer, TopicPartition

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.lane_consumer import OPEN_OFFSETS_MAX, LaneConsumer
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer, group_consumer
from quorate.cluster.values.envelope import decode_key, encode_key
from quorate.cluster.values.records import RawRecords, RecordPlace
from quorate.cluster.values.topics import PARTITIONS, task_topic

pytestmark = pytest.mark.integration

WITHIN_S = 30.0
RECORDS = 400
NO_FLUSHES = FlushBarrier(None)


class Basin:
    """Takes what `credit` allows; the test sets it."""

    def __init__(self) -> None:
        self.credit = 0
        self.overdrawn = False
        self.taken_over = False  # as it was asked last
        self.not_announced = 0  # records that a former owner may have begun
        self.records: list[tuple[RawRecords, int]] = []
        self.lost: list[RecordPlace] = []
        self.lock = threading.Lock()

    def take(self, lane: str, priority: str, wanted: int, *, taken_over: bool) -> int:
        with self.lock:
            self.taken_over = taken_over
            granted = min(wanted, self.credit)
            self.credit -= granted
            return granted

    def give_back(self, lane: str, priority: str, count: int) -> None:
        with self.lock:
            self.credit += count

    def deliver(self, records: RawRecords) -> None:
        with self.lock:
            self.records += [(records, place) for place in range(len(records.offsets))]
            if not self.taken_over:
                self.not_announced += sum(offset < records.claim_below for offset in records.offsets)

    def revoked(self, place: RecordPlace) -> None:
        with self.lock:
            self.lost.append(place)

    def keys(self) -> list[int]:
        with self.lock:
            return [decode_key(records.keys[place]) for records, place in self.records]


@pytest.fixture
def topic(kafka: str, topic_prefix: str) -> str:
    name = task_topic(topic_prefix, "cpu-short", "normal")
    ensure_topics(kafka, [name])
    producer = TaskProducer(kafka, acks="all", name="test")
    records = [(name, encode_key(key), b"value") for key in range(1, RECORDS + 1)]
    assert set(producer.produce_many(records, timeout_s=WITHIN_S)) == {None}
    producer.stop()
    return name


@pytest.fixture
def failures() -> queue.SimpleQueue[BaseException]:
    return queue.SimpleQueue()


@pytest.fixture
def consumer_of(
    kafka: str, topic: str, failures: queue.SimpleQueue[BaseException]
) -> Iterator[Callable[[Basin], LaneConsumer]]:
    started: list[LaneConsumer] = []

    def make(
        basin: Basin, flushes: FlushBarrier = NO_FLUSHES, open_offsets_max: int = OPEN_OFFSETS_MAX
    ) -> LaneConsumer:
        one = LaneConsumer(
            group_consumer(kafka, group=topic, name="test"),
            "cpu-short",
            "normal",
            topic,
            inlet=basin,
            barrier=lambda _: True,
            flushes=flushes,
            failed=failures.put,
            pause_after_s=0.5,
            open_offsets_max=open_offsets_max,
        )
        one.start()
        started.append(one)
        return one

    yield make
    for one in started:
        one.stop()
    assert failures.empty(), repr(failures.get())


def await_true(is_so: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not is_so():
        assert time.monotonic() < deadline, "it did not come true in time"
        time.sleep(0.01)


def committed_offsets(kafka: str, topic: str) -> list[int]:
    """Of each partition; below 0: none."""
    reader = Consumer({"bootstrap.servers": kafka, "group.id": topic})
    try:
        places = reader.committed([TopicPartition(topic, each) for each in range(PARTITIONS)], timeout=10)
        return [place.offset for place in places]
    finally:
        reader.close()


def committed(kafka: str, topic: str) -> int:
    """Over all partitions."""
    return sum(max(offset, 0) for offset in committed_offsets(kafka, topic))


def test_without_credit_it_pauses_and_afterwards_delivers_each_record_once(
    consumer_of: Callable[[Basin], LaneConsumer],
) -> None:
    # Given a consumer that nobody takes anything from, for so long that it pauses
    basin = Basin()
    consumer = consumer_of(basin)
    await_true(lambda: consumer.pauses > 0)
    assert basin.keys() == []
    # When there is credit again
    with basin.lock:
        basin.credit = 10 * RECORDS
    # Then every record comes, once, and the credit that is left is given back
    await_true(lambda: len(basin.keys()) >= RECORDS)
    assert sorted(basin.keys()) == list(range(1, RECORDS + 1))
    await_true(lambda: basin.credit == 9 * RECORDS)


def test_what_it_had_paused_flows_again_after_a_rebalance(consumer_of: Callable[[Basin], LaneConsumer]) -> None:
    # Given a consumer that has paused all partitions
    first, second = Basin(), Basin()
    consumer = consumer_of(first)
    await_true(lambda: consumer.pauses > 0)
    # When another one joins and takes half of them
    consumer_of(second)
    with second.lock:
        second.credit = RECORDS
    await_true(lambda: len(second.keys()) > 0)
    # Then what stays with the first is delivered as soon as it has credit
    with first.lock:
        first.credit = RECORDS
    await_true(lambda: len({*first.keys(), *second.keys()}) == RECORDS)
    assert len(first.keys()) > 0
    # And those that went were told to be lost, each once
    assert len(first.lost) == len(set(first.lost)) >= PARTITIONS // 2


def test_what_stood_there_when_it_was_assigned_may_have_begun_elsewhere_and_nothing_that_came_later(
    consumer_of: Callable[[Basin], LaneConsumer], kafka: str, topic: str
) -> None:
    basin = Basin()
    basin.credit = 2 * RECORDS
    consumer_of(basin)
    await_true(lambda: len(basin.keys()) == RECORDS)
    producer = TaskProducer(kafka, acks="all", name="later")
    later = [(topic, encode_key(RECORDS + key), b"value") for key in range(1, RECORDS + 1)]
    assert set(producer.produce_many(later, timeout_s=WITHIN_S)) == {None}
    producer.stop()
    await_true(lambda: len(basin.keys()) == 2 * RECORDS)
    for records, place in basin.records:
        is_old = decode_key(records.keys[place]) <= RECORDS
        assert (records.offsets[place] < records.claim_below) == is_old
    assert (basin.not_announced, basin.taken_over) == (0, False)


def test_a_task_that_runs_for_long_holds_up_its_own_partition_only(
    consumer_of: Callable[..., LaneConsumer], kafka: str, topic: str
) -> None:
    # Given a consumer that lets twenty records be open behind the oldest of a partition, and a first task that runs for long
    basin = Basin()
    consumer = consumer_of(basin, open_offsets_max=20)
    ended = 0
    long: tuple[RecordPlace, int] | None = None

    def goes_on(until: int) -> bool:
        """One more; all others end at once."""
        nonlocal ended, long
        with basin.lock:
            basin.credit = 1
            new = [(records.place, records.offsets[place]) for records, place in basin.records[ended:]]
        for place, offset in new:
            if long is None:
                long = place, offset
            else:
                consumer.complete(place, [offset])
        ended += len(new)
        return ended >= until

    # When the others are done, up to those that stand far behind it
    await_true(lambda: goes_on(1))
    assert long is not None
    own = TopicEnds(kafka, [topic]).read(WITHIN_S)[topic, long[0].partition]
    await_true(lambda: goes_on(RECORDS - own + 20))
    assert ended < RECORDS
    # Then they come when it has ended
    consumer.complete(long[0], [long[1]])
    await_true(lambda: goes_on(RECORDS))


def test_it_never_delivers_more_than_it_has_credit_for(consumer_of: Callable[[Basin], LaneConsumer]) -> None:
    basin = Basin()
    consumer_of(basin)
    for turn in range(1, 11):
        with basin.lock:
            basin.credit += 7
        await_true(lambda: basin.credit == 0)
        await_true(lambda turn=turn: len(basin.keys()) == 7 * turn)  # type: ignore[misc]


def test_only_what_lies_below_every_open_record_is_committed(
    consumer_of: Callable[[Basin], LaneConsumer], kafka: str, topic: str
) -> None:
    # Given all records delivered
    basin = Basin()
    basin.credit = RECORDS
    consumer = consumer_of(basin)
    await_true(lambda: len(basin.keys()) == RECORDS)
    # When all but the first of each partition are completed, last ones first
    firsts = {records.place.partition: min(records.offsets) for records, _ in reversed(basin.records)}
    for records, place in reversed(basin.records):
        if records.offsets[place] != firsts[records.place.partition]:
            consumer.complete(records.place, [records.offsets[place]])
    consumer.stop()
    # Then nothing is committed, and the next consumer reads them all again
    assert committed(kafka, topic) == 0
    again = Basin()
    again.credit = RECORDS
    following = consumer_of(again)
    await_true(lambda: len(again.keys()) == RECORDS)
    # When it completes all of them, they are committed
    for records, place in again.records:
        following.complete(records.place, [records.offsets[place]])
    following.stop()
    assert committed(kafka, topic) == RECORDS


def test_an_offset_waits_for_a_flush_that_began_after_its_record_was_completed(
    consumer_of: Callable[..., LaneConsumer], kafka: str, topic: str
) -> None:
    begun: list[Future[None]] = []

    def flush() -> Future[None]:
        begun.append(Future())
        return begun[-1]

    def end_flushes() -> None:
        for each in begun:
            if not each.done():
                each.set_result(None)

    def starts_are_committed() -> bool:
        end_flushes()
        return committed_offsets(kafka, topic) == [0] * PARTITIONS

    # Given all records completed but one, and no flush ends
    basin = Basin()
    basin.credit = RECORDS
    consumer = consumer_of(basin, FlushBarrier(flush))
    await_true(lambda: len(basin.keys()) == RECORDS)
    await_true(starts_are_committed)
    begun.clear()
    late = basin.records[-1]
    for records, place in basin.records[:-1]:
        consumer.complete(records.place, [records.offsets[place]])
    await_true(lambda: bool(begun))
    assert committed(kafka, topic) == 0
    # When one more is completed, and the flush that began before ends
    consumer.complete(late[0].place, [late[0].offsets[late[1]]])
    begun[0].set_result(None)
    # Then some are committed, and that one only after a later flush
    await_true(lambda: committed(kafka, topic) > 0)
    await_true(lambda: len(begun) > 1)
    assert committed(kafka, topic) < RECORDS

    def flushed() -> bool:
        end_flushes()
        return committed(kafka, topic) == RECORDS

    await_true(flushed)
