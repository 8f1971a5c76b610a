"""What nodes tell one another survives the way, stays small, and strangers' words do no harm."""

from __future__ import annotations

import pytest

from quorate.cluster.node.load.backlog_counts import LaneLoad
from quorate.cluster.node.members.node_news import (
    COUNTS_BYTES_MAX,
    KEYS_MAX,
    PROGRESS_MAX,
    WORKERS_BYTES_MAX,
    NodeNews,
    WorkerNews,
    decode_news,
    encode_news,
)
from quorate.cluster.values.log.queues import IndexSummary, QueueCount
from quorate.cluster.values.task import ProgressView

WORKER = WorkerNews("w1", 5, "ab" * 16, "0.7.0", 99, "why", 4, 1, 2, 3, "not ready", (("pdf", "it ran out of memory"),))


def test_news_arrive_as_they_were_told() -> None:
    news = NodeNews(
        name="a",
        api="h:1",
        lanes={"cpu-short": LaneLoad(slots=2, mean_s=0.5)},
        in_flight=(2**62, 3),
        handlers=("mail", "pdf"),
        absent=("resize",),
        run_s={"pdf": 0.25},
        index=IndexSummary(
            counts=(QueueCount("pdf", "big", "cpu-long", 7, 2, 1, 3, 99),),
            partitions=(0, 2),
            index_bytes=5,
            cached_bytes=6,
        ),
        delayed=0,
        has_waiters=True,
        protocols={7: 4},
        workers=(WORKER,),
        progress={3: ProgressView(done=1.0, total=None, note="é"), 4: ProgressView(done=1.0, total=2.0, note="")},
    )
    assert decode_news(encode_news(news)) == news


def test_a_node_with_much_in_hand_tells_of_the_oldest_and_of_the_newest_progress() -> None:
    progress = {key: ProgressView(done=1.0, total=2.0, note="x" * 1000) for key in range(10_000)}
    sent = encode_news(NodeNews(in_flight=range(10**6), progress=progress))
    assert len(sent) < 32_000
    news = decode_news(sent)
    assert news.in_flight == tuple(range(KEYS_MAX))
    assert list(news.progress) == list(range(10_000 - PROGRESS_MAX, 10_000))


@pytest.mark.parametrize(
    "strange",
    [
        b"",
        b"{",
        b"[]",
        b'{"lanes": 3}',
        b'{"progress": [[1]]}',
        b"\xff",
        b'{"in_hand": ["x"]}',
        b'{"index": [1]}',
        b'{"index": [[["h", "", "io-long", 1]], [], 0, 0]}',
    ],
)
def test_strange_words_are_no_news(strange: bytes) -> None:
    assert decode_news(strange) == NodeNews()


def test_a_newer_node_may_tell_more() -> None:
    assert decode_news(b'{"name": "a", "moon": "full"}') == NodeNews(name="a")


def test_counts_that_do_not_fit_are_summed_by_lane() -> None:
    counts = [QueueCount(f"handler{number}", "é" * 100, "io-long", number, 0, 0, 1, 0) for number in range(5000)]
    sent = encode_news(NodeNews(index=IndexSummary(counts=counts)))
    assert len(sent) < COUNTS_BYTES_MAX + 2000
    received = decode_news(sent).index.counts
    assert (received[0], received[-1].handler, received[-1].lane) == (counts[-1], "", "io-long")
    assert sum(one.waiting for one in received) == sum(range(5000))


def test_the_texts_of_many_workers_are_shortened_so_that_each_is_listed() -> None:
    wordy = WORKER._replace(why_not_ready="x" * 500, adjustments=(("pdf", "y" * 500),) * 10)
    status = encode_news(NodeNews(workers=[wordy._replace(session=session) for session in range(400)]))
    assert len(status) < WORKERS_BYTES_MAX + 1000
    assert [(one.session, one.state) for one in decode_news(status).workers] == [(n, "not ready") for n in range(400)]
