"""How a node waits for tasks and reads their results, with a real ledger and broker."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import delete_below, ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.results.result_chunks import ResultChunks
from quorate.cluster.node.results.result_index import Span
from quorate.cluster.node.task_status.tasks import NONE_RESULT, NodeTasks
from quorate.cluster.node.task_status.waiters import Waiters
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.topics import dead_topic, results_topic
from quorate.consensus import KeyService
from tests.integration.guarantees.test_results import WITHIN_S, Reader
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(180)]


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


def test_a_mark_wakes_only_the_call_that_waits_for_its_task(ledger):
    first, second = ledger.reserve(2, timeout_s=WITHIN_S)
    waiters = Waiters(ledger.executed)
    ledger.on_change = waiters.ledger_changed
    with ThreadPoolExecutor(2) as threads:
        calls = {key: threads.submit(waiters.wait, key, 2 * WITHIN_S) for key in (first, second)}
        until(lambda: len(waiters._keys) == 2, "both calls wait")
        for key, call in calls.items():
            assert not call.done()
            ledger.execute([key], timeout_s=WITHIN_S)
            call.result(WITHIN_S)


def test_a_task_that_finishes_during_a_status_call_is_not_said_to_have_returned_none(
    ledger, producer, kafka, topic_prefix
):
    none, late = ledger.reserve(2, timeout_s=WITHIN_S)
    ledger.execute([none], timeout_s=WITHIN_S)
    results, read_outcome = Reader(kafka, topic_prefix, producer, first_unissued_key=0).results, ledger.outcome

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
        tasks = NodeTasks("a", ledger, None, results, None, None, is_closing=threading.Event(), loss=lambda: None)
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
