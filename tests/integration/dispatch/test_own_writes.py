"""A scanner that pauses while its node writes the records itself, against a real broker."""

import threading
import time
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from quorate.cluster.kafka.consuming import fetch_pauses
from quorate.cluster.kafka.consuming.consumers import assigned_consumer
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.log_events import Written
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.topics import tasks_topic
from tests.integration.dispatch.scanned_log import QUEUE, WITHIN_S, ScannedLog
from tests.timing import assert_fast_once
from tests.waiting import until

pytestmark = pytest.mark.slow


class Owner:
    """Owns partition 0 of two. It counts its pauses, and its notices to the other nodes."""

    def __init__(self, stack, kafka, prefix, acks):
        self.topic, self.pauses, self.notices = tasks_topic(prefix), [], []
        admin = AdminClient({"bootstrap.servers": kafka, "log_level": 0})
        admin.create_topics([NewTopic(self.topic, 2, 1)])[self.topic].result(WITHIN_S)
        options = {"tell_others": lambda: self.notices.append(1), "are_writes_told": lambda: not self.pauses.append(1)}
        self.log = stack.enter_context(ScannedLog(kafka, prefix, **options))
        self._producer = TaskProducer(kafka, acks=acks, name="test", linger_ms=0)
        self._producer.listener = self.log.scanner.own_writes
        stack.callback(self._producer.stop)
        self.count = 0

    def write(self, partition=0):
        record = self.topic, encode_key(self.count), header_of(QUEUE) + b"body"
        assert self._producer.produce_many([record], timeout_s=WITHIN_S, partition=partition) == [None]
        self.count += partition == 0


@pytest.fixture
def start(kafka, topic_prefix, monkeypatch):
    monkeypatch.setattr(fetch_pauses, "HURRY_S", 0.01)
    with ExitStack() as stack:
        yield lambda acks="all": Owner(stack, kafka, topic_prefix, acks)


def test_pauses_neither_skip_nor_repeat_a_record(start, monkeypatch):
    monkeypatch.setattr(fetch_pauses, "PAUSE_S", 0.005)
    monkeypatch.setattr(fetch_pauses, "FETCH_S", 0.002)
    owner = start()
    for epoch in range(1, 5):  # each new grant reads the partition from its start
        opened, deadline = owner.log.open(Grant(epoch, is_clean=True)), time.monotonic() + WITHIN_S
        while len(owner.pauses) < 25 * epoch:
            assert time.monotonic() < deadline, "the scan does not pause"
            owner.write()
        assert owner.log.await_keys(owner.count, opened) == list(range(owner.count))
    offsets = [offset for event in owner.log.of(Written) for _, offset, _, _ in event.rows]
    assert (offsets, owner.notices) == (list(range(owner.count)), [])


def test_a_notice_of_another_nodes_write_ends_a_pause(start, monkeypatch):
    monkeypatch.setattr(fetch_pauses, "PAUSE_S", 600.0)
    owner = start()
    owner.log.open()
    owner.write()
    until(lambda: owner.pauses, "the scan pauses")
    owner.write()

    monkeypatch.setattr(fetch_pauses, "HURRY_S", 600.0)
    owner.log.scanner.scan_now()

    assert owner.log.await_keys(2) == [0, 1]


@pytest.mark.parametrize(("acks", "partition"), [("all", 1), ("1", 0)])
def test_a_write_that_only_a_scan_can_find_is_announced(start, acks, partition):
    owner = start(acks)
    owner.log.open()
    owner.write(partition)
    assert owner.notices
    assert owner.log.of(Written) == []


def test_fetching_resumes_promptly_when_a_pause_is_cut_short(kafka, topic_prefix, monkeypatch):
    monkeypatch.setattr(fetch_pauses, "PAUSE_S", WITHIN_S)
    ensure_topics(kafka, [topic := tasks_topic(topic_prefix)])
    with ExitStack() as stack:
        consumer = stack.enter_context(closing(assigned_consumer(kafka, topic, {"fetch.wait.max.ms": 10})))
        consumer.assign([TopicPartition(topic, 0, 0)])
        stack.callback((producer := TaskProducer(kafka, acks="all", name="test", linger_ms=0)).stop)

        def delay_after_a_pause_s():
            pauses = fetch_pauses.FetchPauses(threading.Event(), lambda: True)
            pauses.allow()
            threading.Timer(0.1, pauses.hurry).start()
            pauses.wait(consumer, [])
            began_s = time.monotonic()
            assert producer.produce_many([(topic, b"", b"x")], timeout_s=WITHIN_S, partition=0) == [None]
            assert consumer.poll(WITHIN_S).value() == b"x"
            return time.monotonic() - began_s

        # Left alone, the library's thread sleeps for up to a second after each pause.
        assert_fast_once(lambda: sum(delay_after_a_pause_s() for _ in range(4)), 0.8, tries=5)
