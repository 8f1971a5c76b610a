"""How a node waits for tasks and reads their results, with a real ledger and broker."""

from __future__ import annotations

import queue
import threading
from contextlib import ExitStack, contextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.flow.fresh_results import FreshResults
from quorate.cluster.node.results.result_chunks import ResultChunks
from quorate.cluster.node.results.result_index import Found, Span
from quorate.cluster.node.results.saved_index import FILE_NAME
from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.node.task_status.finish_waits import FinishWaits
from quorate.cluster.node.task_status.tasks import NONE_RESULT, NodeTasks
from quorate.cluster.values.formats.dead_record import Settlement, Verb, encode_dead, encode_settlement
from quorate.cluster.values.formats.envelope import encode_key, encode_task
from quorate.cluster.values.log.topics import dead_topic, results_topic
from quorate.consensus import KeyService
from tests.deleted_records import delete_below
from tests.integration.guarantees.test_results import WITHIN_S, Reader
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]


@pytest.fixture
def ledger(tmp_path):
    [address] = free_addresses(1)
    service = KeyService(address, [address], tmp_path / "ledger")
    service.start()
    service.wait_ready(WITHIN_S)
    yield service
    service.stop()


@pytest.fixture
def producer(kafka, topic_prefix):
    ensure_topics(kafka, [results_topic(topic_prefix), dead_topic(topic_prefix)])
    started = TaskProducer(kafka, acks="all", name="test")
    yield started
    started.stop()


def store(producer, prefix, keys):
    records = [(results_topic(prefix), encode_key(key), b"%d" % key) for key in keys]
    assert not any(producer.produce_many(records, timeout_s=WITHIN_S))


def test_a_wait_ends_once_with_its_last_mark_its_timeout_or_the_node(ledger):
    first, second, never = ledger.reserve(3, timeout_s=WITHIN_S)
    ended, is_closing = queue.SimpleQueue(), threading.Event()
    waiters = FinishWaits(ledger.executed, is_closing, ended.put)
    ledger.on_change = waiters.ledger_changed
    for keys in ([first, second], [second], [never]):
        waiters.add(keys, 3600.0, partial(ended.put, keys))
    for action, expected in (
        (partial(ledger.execute, [second], timeout_s=WITHIN_S), [second]),
        (partial(waiters.add, [never], 0.01, partial(ended.put, "timeout")), "timeout"),
        (partial(ledger.execute, [first], timeout_s=WITHIN_S), [first, second]),
        (is_closing.set, [never]),
    ):
        assert ended.empty()
        action()
        assert ended.get(timeout=WITHIN_S) == expected


def test_a_task_that_finishes_during_a_status_call_is_not_said_to_have_returned_none(
    ledger, producer, kafka, topic_prefix, tmp_path
):
    none, late = ledger.reserve(2, timeout_s=WITHIN_S)
    ledger.execute([none], timeout_s=WITHIN_S)
    results, read_outcome = (
        Reader(kafka, topic_prefix, producer, tmp_path, first_unissued_key=0).results,
        ledger.outcome,
    )

    def finish_just_before(key):
        if key == late:
            results.stop()  # so that it lags behind the ledger
            store(producer, topic_prefix, [late])
            ledger.execute([late], timeout_s=WITHIN_S)
        return read_outcome(key)

    with ExitStack() as cleanup:
        cleanup.callback(results.stop)
        until(lambda: results.has_read_all(5.0), "the reader has caught up")
        ledger.outcome = finish_just_before
        context = SimpleNamespace(settings=SimpleNamespace(name="a"), ledger=ledger, fresh_results=FreshResults(60))
        tasks = NodeTasks(context, None, results, None, None, waiters=None, gate=KeyGate())
        _, status = tasks.status([none, late], with_result=True, timeout_s=WITHIN_S)
    assert status.state.value == "done"
    assert status.result != NONE_RESULT


def test_a_chunk_is_read_from_kafka_once_unless_its_topic_was_replaced(producer, kafka, topic_prefix):
    store(producer, topic_prefix, range(1, 200))
    ends = TopicEnds(kafka, [results_topic(topic_prefix)]).read(WITHIN_S)
    spans = {Span(number, *half) for (_, number), end in ends.items() for half in ((0, end // 2), (end // 2, end))}
    chunks = ResultChunks(kafka, results_topic(topic_prefix))

    def read():
        return {key: int(each.value) for _, chunk in chunks.read(spans, WITHIN_S) for key, each in chunk.items()}

    assert read() == {key: key for key in range(1, 200)}
    delete_below(kafka, ends)
    assert len(read()) == 199
    chunks.forget()
    assert read() == {}
    chunks.close()


@pytest.fixture
def reading(producer, kafka, topic_prefix, tmp_path):
    @contextmanager
    def start(prefix=topic_prefix, first_unissued_key=1 << 20, **options):
        reader = Reader(kafka, prefix, producer, tmp_path, first_unissued_key, ttl_s=3600.0, **options)
        try:
            yield reader.results
        finally:
            reader.results.stop()
        assert not reader.errors

    return start


def values(results, keys):
    until(lambda: results.has_read_all(5.0), "the reader has caught up", WITHIN_S)
    found = results.find(keys)
    found |= results.fetch({key: one.spans for key, one in found.items() if one.spans}, WITHIN_S)
    return [found[key].value and int(found[key].value) for key in keys]


def test_a_restart_uses_the_saved_index_only_if_it_is_whole_and_matches_the_topic(
    reading, producer, kafka, topic_prefix, tmp_path
):
    saved, keys = tmp_path / FILE_NAME, [1, 60_000, 60_001, 60_002]
    store(producer, topic_prefix, [1])  # alone, so that it gets offset 0
    store(producer, topic_prefix, range(2, 60_001))
    with reading():
        until(saved.exists, "the index is saved", WITHIN_S)
    content = saved.read_bytes()
    store(producer, topic_prefix, [60_002])
    for data in (content, content[:-5], b""):
        saved.write_bytes(data)
        with reading() as results:
            assert values(results, keys) == [1, 60_000, None, 60_002]

    # Only the saved index knows where a deleted record was.
    ends = TopicEnds(kafka, [results_topic(topic_prefix)]).read(WITHIN_S)
    delete_below(kafka, dict.fromkeys(ends, 1))
    saved.write_bytes(content)
    with reading() as results:
        assert values(results, [60_000]) == [60_000]
        assert results.fetch({1: (spans := results.find([1])[1].spans)}, WITHIN_S) == {1: Found(is_gone=True)}
        assert spans

    other = f"{topic_prefix}b"  # the same offsets hold other records, as after a restore of Kafka
    ensure_topics(kafka, [results_topic(other), dead_topic(other)])
    store(producer, other, range(100_000, 170_000))
    with reading(other) as results:
        assert values(results, [60_000, 100_000]) == [None, 100_000]


def test_a_non_voting_node_reads_nothing_until_it_is_asked(reading, producer, topic_prefix):
    store(producer, topic_prefix, [7])
    with reading(is_voter=lambda: False) as results, reading() as voter:
        assert values(voter, [7]) == [7]
        assert (results.find([7]), results.unsettled_dead()) == ({7: Found()}, None)
        assert values(results, [7]) == [7]


def test_the_error_of_a_settled_task_is_read_from_kafka_after_a_restart(reading, producer, topic_prefix):
    dead = encode_dead("no such account", encode_task("pay", "", b"", 0, 1))
    settlement = encode_settlement(Settlement(verb=Verb.DISCARD, place="0:0", who="a", at_ms=1))
    records = [(dead_topic(topic_prefix), encode_key(key), one) for key, one in ((4, dead), (4, settlement), (5, dead))]
    assert not any(producer.produce_many(records, timeout_s=WITHIN_S))
    with reading() as results:
        until(lambda: results.has_read_all_dead(5.0), "the reader has caught up", WITHIN_S)
        assert {key: one.reason for key, one in results.dead_records([4, 6], WITHIN_S).items()} == {
            4: "no such account"
        }
        assert list(results.unsettled_dead("pay").keys) == [5]
