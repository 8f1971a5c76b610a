"""Finding the runs of an old task in a history of many small blocks, with a real broker."""

import time

import pytest

from quorate import Unavailable
from quorate.cluster.kafka.queries.search import Search, span_consumer
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.history import last_run
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.values.formats.history_block import EndedRun, encode_block
from quorate.cluster.values.log.records import Span
from quorate.cluster.values.log.topics import history_topic
from tests.waiting import WITHIN_S

BLOCKS = 2000
RETRIED, DELAYED, EARLY, UNRECORDED = 301, 501, 1801, 701  # all other keys are even


class CountingSearch(Search):
    read = 0

    def _read(self, *args, **options):
        for batch in super()._read(*args, **options):
            self.read += len(batch[1])
            yield batch


@pytest.fixture
def topic(kafka, topic_prefix, monkeypatch):
    """Block N has the key 2N, except for a retry, a task that ran long after its submit, and a key that is far ahead."""
    for name, value in (("NEWEST_S", 0.0), ("STRIDE", 40), ("SAMPLED", 3)):
        monkeypatch.setattr(last_run, name, value)
    now_ms, name = int(time.time() * 1000), history_topic(topic_prefix)
    runs = [EndedRun(2 * offset + 2, "h", "", "done", 1, now_ms, now_ms) for offset in range(BLOCKS)]
    for offset, key, state, attempt in (
        (150, RETRIED, "failed", 1),
        (400, RETRIED, "done", 2),
        (1500, DELAYED, "done", 1),
        (10, EARLY, "done", 1),
    ):
        runs[offset] = runs[offset]._replace(key=key, state=state, attempt=attempt)
    ensure_topics(kafka, [name])
    producer = TaskProducer(kafka, acks="all", name="test")
    records = [(name, b"", encode_block("n", [run])) for run in runs]
    assert not any(producer.produce_many(records, timeout_s=WITHIN_S, partition=0))
    producer.stop()
    return name


def test_only_a_small_part_of_the_history_is_read_and_a_late_search_says_so(kafka, topic):
    search = CountingSearch(span_consumer(kafka, group=topic), [topic], WITHIN_S)
    try:
        found = last_run.find_last_run(search, (topic, 0), Span(0, BLOCKS), 3000, time.monotonic() + WITHIN_S)
        assert (found.run.key, found.offset) == (3000, 1499)
        assert search.read < BLOCKS / 2
        with pytest.raises(Unavailable, match="in time"):
            last_run.find_last_run(search, (topic, 0), Span(0, BLOCKS), UNRECORDED, 0.0)
    finally:
        search.consumer.close()


def test_all_runs_are_found_wherever_they_are(kafka, topic_prefix, topic, monkeypatch):
    monkeypatch.setattr("quorate.cluster.kafka.queries.search.SEARCH_MAX_S", WITHIN_S)
    history = TaskHistory(kafka, topic_prefix, None, HistoryBuffer(is_enabled=False), "n", is_kept=True)
    for key, states in {
        2: ["done"],
        RETRIED: ["done", "failed"],
        DELAYED: ["done"],
        EARLY: ["done"],
        UNRECORDED: [],
    }.items():
        runs, is_complete = history.runs_of(key, submitted_ms=0, is_finished=True, timeout_s=WITHIN_S)
        assert ([run.state for run in runs], is_complete) == (states, True), key
