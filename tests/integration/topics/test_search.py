"""The search of Kafka that all queries about stored records use, with a real broker."""

import os
import signal
import time

import pytest

from quorate import Unavailable
from quorate.cluster.kafka.queries.search import FIRST_CHUNK_RECORDS, open_search, read_topic
from quorate.cluster.kafka.queries.search_cursor import Cursor, one_by_one, side_by_side
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.log.records import Span
from quorate.cluster.values.log.topics import tasks_topic
from tests.deleted_records import delete_below
from tests.waiting import WITHIN_S

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

COUNT = FIRST_CHUNK_RECORDS + 10  # in each of the partitions 0 and 1; the others are empty
PLACES = [(number, offset) for number in (0, 1) for offset in range(COUNT)]
PASSED = 0.0  # a deadline


def fill(kafka, topic):
    ensure_topics(kafka, [topic])
    producer = TaskProducer(kafka, acks="all", name="test")
    for number in (0, 1):
        records = [(topic, b"%d" % offset, b"") for offset in range(COUNT)]
        assert not any(producer.produce_many(records, timeout_s=WITHIN_S, partition=number))
    producer.stop()
    return topic


@pytest.fixture
def topic(kafka, topic_prefix):
    return fill(kafka, tasks_topic(topic_prefix))


@pytest.fixture
def search(kafka, topic):
    with open_search(kafka, [topic], WITHIN_S) as opened:
        yield opened


def places(records):
    return [(record.partition, record.offset) for record in records]


@pytest.mark.parametrize("direction", ["records", "newest_first"])
def test_a_search_that_reaches_its_deadline_continues_without_gaps_or_repeats(search, topic, direction):
    cursor, found = Cursor({(topic, 0): Span(3, 9), (topic, 1): Span(COUNT - 4, COUNT)}), []
    while not cursor.is_finished:
        [place] = places(getattr(search, direction)(cursor, PASSED))
        found.append(place)
    assert sorted(found) == PLACES[3:9] + PLACES[-4:]


def test_another_consumer_continues_from_the_place_of_a_cursor(kafka, search, topic):
    cursor = Cursor(*one_by_one(search.bounds()))
    first_page = []
    while not first_page:  # the deadline can end the search in a batch without a match
        first_page = places(search.records(cursor, PASSED, where=lambda message: message.key() == b"7"))
    assert (first_page, cursor.place) == ([(0, 7)], "0:8")
    with open_search(kafka, [topic], WITHIN_S) as other:
        assert places(other.records(Cursor(*one_by_one(other.bounds(), cursor.place)))) == PLACES[8:]


def test_batches_stop_at_the_deadline_and_cover_each_span_once(search, topic):
    cursor = Cursor(*side_by_side({(topic, 0): [Span(0, 2), Span(20, 23)], (topic, 1): [Span(5, 6)]}))
    found = []
    while not cursor.is_finished:
        [((_, number), messages, _)] = search.batches(cursor, PASSED)
        found += [(number, message.offset()) for message in messages]
    assert sorted(found) == [(0, 0), (0, 1), (0, 20), (0, 21), (0, 22), (1, 5)]


def test_a_backward_search_returns_the_newest_records_of_all_partitions_first(search):
    assert places(search.newest_first(Cursor(search.bounds()))) == PLACES[::-1]


@pytest.mark.parametrize("direction", ["records", "newest_first"])
def test_offsets_that_kafka_has_deleted_count_as_read(kafka, search, topic, direction):
    cursor = Cursor(search.bounds())
    delete_below(kafka, {(topic, 0): COUNT - 2, (topic, 1): COUNT})
    assert sorted(places(getattr(search, direction)(cursor))) == [(0, COUNT - 2), (0, COUNT - 1)]
    assert cursor.is_finished


def test_a_missing_topic_has_no_records(kafka, topic_prefix):
    assert list(read_topic(kafka, tasks_topic(topic_prefix), WITHIN_S)) == []


def test_a_silent_broker_raises_unavailable_and_leaves_the_cursor_usable(broker):
    topic = fill(broker.bootstrap, "silent.tasks")
    with open_search(broker.bootstrap, [topic], WITHIN_S) as search:
        cursor = Cursor(*one_by_one(search.bounds()))
        os.kill(broker.pid, signal.SIGSTOP)
        try:
            assert list(search.records(Cursor({(topic, 0): Span(4, 4)}))) == []  # empty spans need no broker
            search.timeout_s = 3600.0
            with pytest.raises(Unavailable, match="returned no records"):
                list(search.batches(cursor, time.monotonic() + 0.2, is_strict=True))
            search.timeout_s = 0.2
            with pytest.raises(Unavailable, match=r"returned no records for 0\.2 s"):
                list(search.records(cursor))
            with pytest.raises(Unavailable, match=r"topic silent\.tasks cannot be read"):
                list(read_topic(broker.bootstrap, topic, 0.2))
        finally:
            os.kill(broker.pid, signal.SIGCONT)
        search.timeout_s = WITHIN_S
        assert places(search.records(cursor)) == PLACES
