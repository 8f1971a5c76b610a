"""Producers and consumers cope with a broker that refuses records or commits, changes leader, or loses records."""

from __future__ import annotations

import queue
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import TopicPartition

from quorate.cluster.kafka.consuming.consumers import assigned_consumer
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.kafka.queries.record_keys import read_record_keys
from quorate.cluster.kafka.writing.producer import Answer, TaskProducer
from quorate.cluster.values.log.log_events import LogEvent, Progress, Scanned
from quorate.cluster.values.log.ownership import Grant
from tests.integration.dispatch.scanned_log import flushed
from tests.mock_kafka import FETCH, OFFSET_COMMIT, PRODUCE, MockKafka
from tests.waiting import until

pytestmark = [pytest.mark.timeout(60), pytest.mark.slow]

NOT_LEADER, COORDINATOR_LOADS, TOPIC_FORBIDDEN, OUT_OF_ORDER = 6, 14, 29, 45
GROUP_FORBIDDEN = 30
WITHIN_S = 30.0


@pytest.fixture
def broker() -> Iterator[MockKafka]:
    with MockKafka() as started:
        yield started


def test_a_producer_survives_an_out_of_order_sequence_error(broker: MockKafka) -> None:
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


def test_a_record_refused_by_a_new_leader_is_stored_even_if_later_ones_are_accepted(broker: MockKafka) -> None:
    """A broker accepts any first sequence number from an unknown producer.

    The library's idempotent producer then wrongly reports the earlier records as stored too.
    """
    # Given a producer that is connected, and a partition that has none of its records
    broker.make_topic("q.t", partitions=2)
    producer = TaskProducer(broker.address, acks="all", name="results")
    answers: queue.SimpleQueue[list[Answer]] = queue.SimpleQueue()
    producer.send("q.t", [(b"connects", b"x")], answers.put, fixed_partition=1)
    assert answers.get(timeout=WITHIN_S) == [(0, None)]
    # When the first request is refused while the second is under way
    broker.answer_after(500)
    broker.fail_next(PRODUCE, NOT_LEADER)
    for number in range(2):
        producer.send("q.t", [(number.to_bytes(8, "big"), b"x")], answers.put, fixed_partition=0)
        time.sleep(0.1)
    assert [answers.get(timeout=WITHIN_S) for _ in range(2)] == [[(0, None)]] * 2
    producer.stop()
    # Then both acknowledged records are stored
    broker.answer_after(0)
    assert {0, 1} <= set(read_record_keys(broker.address, ["q.t"], timeout_s=WITHIN_S))


class Inbox(queue.Queue[LogEvent]):
    def has_room(self) -> bool:
        return True


@pytest.mark.parametrize(("refusal", "is_logged"), [(COORDINATOR_LOADS, False), (GROUP_FORBIDDEN, True)])
def test_a_refused_commit_is_repeated_until_kafka_has_it(
    broker: MockKafka, caplog: pytest.LogCaptureFixture, refusal: int, is_logged: bool
) -> None:
    # Given ten records that were scanned
    broker.make_topic("q.tasks", partitions=1)
    producer = TaskProducer(broker.address, acks="all", name="test")
    assert set(producer.produce_many([("q.tasks", b"12345678", b"x")] * 10, timeout_s=WITHIN_S)) == {None}
    inbox, failures = Inbox(), queue.SimpleQueue[BaseException]()
    scanner = LogScanner(broker.address, "q", inbox, FlushBarrier(flushed), producer=producer, failed=failures.put)
    with ExitStack() as ended:
        ended.callback(producer.stop)
        scanner.start()
        ended.callback(scanner.stop)
        scanner.assign({0: Grant(epoch=1, is_clean=True)})
        while not (isinstance(event := inbox.get(timeout=WITHIN_S), Scanned) and event.position == 10):
            pass
        # When the next commits fail
        broker.fail_next(OFFSET_COMMIT, *[refusal] * 4)
        scanner.save(Progress(event.partition, 10))
        # Then a later one succeeds, and the scanner is healthy again
        lag = ended.enter_context(closing(LagReader(broker.address, "q.tasks", ["q.tasks"])))
        until(lambda: not (lag.read()["q.tasks"] or scanner.trouble), "the offset was never committed", WITHIN_S)
    assert ("nothing_is_read" in caplog.text) == is_logged
    assert failures.empty()


def test_a_consumer_authorization_error_is_logged_with_advice(
    broker: MockKafka, caplog: pytest.LogCaptureFixture
) -> None:
    broker.make_topic("q.t")
    consumer, errors = assigned_consumer(broker.address, "q.t"), ReaderErrors("q.t")
    broker.fail_next(FETCH, *[TOPIC_FORBIDDEN] * 5)
    consumer.assign([TopicPartition("q.t", 0, 0)])
    deadline = time.monotonic() + WITHIN_S
    while not caplog.messages:
        assert time.monotonic() < deadline, "nothing was said"
        message = consumer.poll(0.1)
        assert message is None or errors.records([message]) == []
    consumer.close()
    assert "allow this node's Kafka user to read the topic" in caplog.messages[0]
    assert "allow this node's Kafka user to read the topic" in errors.trouble
