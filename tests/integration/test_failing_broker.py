"""What a broker may do at any time: refuse a record or a commit, move, lose records."""

from __future__ import annotations

import queue
import time
from collections.abc import Iterator

import pytest

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.lane_consumer import LaneConsumer
from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.kafka.queries.span_reader import read_record_keys
from quorate.cluster.kafka.writing.producer import Answer, TaskProducer, group_consumer
from quorate.cluster.values.records import RawRecords, RecordPlace
from tests.mock_kafka import FETCH, JOIN_GROUP, OFFSET_COMMIT, PRODUCE, MockKafka

pytestmark = [pytest.mark.integration, pytest.mark.timeout(60)]

NOT_LEADER, COORDINATOR_LOADS, TOPIC_FORBIDDEN, OUT_OF_ORDER = 6, 14, 29, 45
REBALANCING, GROUP_FORBIDDEN = 27, 30
WITHIN_S = 30.0


@pytest.fixture
def broker() -> Iterator[MockKafka]:
    with MockKafka() as started:
        yield started


def test_a_broker_that_lost_records_ends_no_producer_and_each_record_gets_an_answer(broker: MockKafka) -> None:
    broker.make_topic("q.results")
    producer = TaskProducer(broker.address, acks="all", name="results")

    def store(number: int) -> str | None:
        [answer] = producer.produce_many([("q.results", number.to_bytes(8, "big"), b"x")], timeout_s=10)
        return answer

    assert store(1) is None
    broker.fail_next(PRODUCE, OUT_OF_ORDER)
    assert "no acknowledgement" not in (store(2) or "no acknowledgement")
    assert [store(number) for number in range(3, 6)] == [None] * 3
    producer.stop()


def test_records_that_a_new_leader_refuses_are_stored_though_it_takes_the_next_ones(broker: MockKafka) -> None:
    """A broker takes any first number of a producer that it does not know. The library's idempotent producer concludes from it that those
    before are stored too, and says so."""
    # Given a producer that is connected, and a partition that has none of its records
    broker.make_topic("q.t", partitions=2)
    producer = TaskProducer(broker.address, acks="all", name="results")
    answers: queue.SimpleQueue[list[Answer]] = queue.SimpleQueue()
    producer.send("q.t", [(b"connects", b"x")], answers.put, chosen=1)
    assert answers.get(timeout=WITHIN_S) == [(0, None)]
    # When the first request is refused while the second is under way
    broker.answer_after(500)
    broker.fail_next(PRODUCE, NOT_LEADER)
    for number in range(2):
        producer.send("q.t", [(number.to_bytes(8, "big"), b"x")], answers.put, chosen=0)
        time.sleep(0.1)
    assert [answers.get(timeout=WITHIN_S) for _ in range(2)] == [[(0, None)]] * 2
    producer.stop()
    # Then what was acknowledged is there
    broker.answer_after(0)
    assert {0, 1} <= set(read_record_keys(broker.address, ["q.t"], timeout_s=WITHIN_S))


class Basin:
    """Takes all records, and completes nothing by itself."""

    def __init__(self) -> None:
        self.records: queue.SimpleQueue[RawRecords] = queue.SimpleQueue()
        self.deliver = self.records.put

    def take(self, lane: str, priority: str, wanted: int, *, taken_over: bool) -> int:
        return wanted

    def give_back(self, lane: str, priority: str, count: int) -> None: ...
    def revoked(self, place: RecordPlace) -> None: ...


def started_reader(broker, basin, failures):
    consumer = LaneConsumer(
        group_consumer(broker.address, group="q.t", name="n1"),
        "cpu-short",
        "normal",
        "q.t",
        inlet=basin,
        barrier=lambda _: True,
        flushes=FlushBarrier(None),
        failed=failures.put,
    )
    consumer.start()
    return consumer


def test_a_commit_that_fails_later_is_repeated_until_kafka_has_it(broker: MockKafka) -> None:
    # Given ten records that were read
    broker.make_topic("q.t")
    producer = TaskProducer(broker.address, acks="1", name="test")
    assert set(producer.produce_many([("q.t", b"12345678", b"x")] * 10, timeout_s=WITHIN_S)) == {None}
    producer.stop()
    basin, failures = Basin(), queue.SimpleQueue[BaseException]()
    consumer = started_reader(broker, basin, failures)
    read: list[RawRecords] = []
    while sum(len(records.offsets) for records in read) < 10:
        read.append(basin.records.get(timeout=WITHIN_S))
    # When the first commits of them fail
    broker.fail_next(OFFSET_COMMIT, *[COORDINATOR_LOADS] * 4)
    for records in read:
        consumer.complete(records.place, records.offsets)
    # Then a node that looks now and then sees to it that one succeeds
    lag, deadline = LagReader(broker.address, {"q.t": ["q.t"]}), time.monotonic() + WITHIN_S
    while lag.read()["q.t"]:
        assert time.monotonic() < deadline, "the offset never came"
        consumer.confirm({number: offset for (_, number), offset in lag.committed.items()})
        time.sleep(0.3)
    lag.close()
    consumer.stop()
    assert failures.empty()


def test_a_reader_that_may_not_read_says_so_with_what_to_do(
    broker: MockKafka, caplog: pytest.LogCaptureFixture
) -> None:
    broker.make_topic("q.t")
    consumer, errors = group_consumer(broker.address, group="q.t", name="n1"), ReaderErrors("q.t")
    consumer.subscribe(["q.t"])
    broker.fail_next(FETCH, *[TOPIC_FORBIDDEN] * 5)
    deadline = time.monotonic() + WITHIN_S
    while not caplog.messages:
        assert time.monotonic() < deadline, "nothing was said"
        message = consumer.poll(0.1)
        assert message is None or errors.records([message]) == []
    consumer.close()
    assert "allow this node's Kafka user to read the topic" in caplog.messages[0]
    assert "allow this node's Kafka user to read the topic" in errors.trouble


@pytest.mark.parametrize(("refusal", "is_said"), [(REBALANCING, False), (GROUP_FORBIDDEN, True)])
def test_a_reader_that_joins_after_a_refusal_is_well_though_its_topic_is_empty(broker, caplog, refusal, is_said):
    broker.make_topic("q.t")
    broker.fail_next(JOIN_GROUP, refusal)
    consumer = started_reader(broker, Basin(), queue.SimpleQueue())
    try:
        deadline = time.monotonic() + WITHIN_S
        while not consumer.partitions:
            assert time.monotonic() < deadline, "it did not join"
            time.sleep(0.05)
        assert consumer.trouble == ""
        assert ("nothing_is_read" in caplog.text) == is_said
    finally:
        consumer.stop()
