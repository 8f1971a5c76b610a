"""Reads chunks of the results topic or the dead-letter topic from Kafka, and keeps the latest ones.

A caller that collects the results of a group asks for neighboring keys, so each chunk is read only once.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from typing import NamedTuple

from quorate.cluster.kafka.access.clients import reading
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.queries.search import Row, Search, row_of, span_consumer
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.kafka.writing.partitioner import KEY_BYTES
from quorate.cluster.node.results.result_index import Span
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.lost_result import LOST_RESULT
from quorate.cluster.values.log import records
from quorate.cluster.values.log.topics import reading_group

CHUNKS_MAX = 128
CHUNKS_BYTES_MAX = 32 << 20
PARALLEL_MAX = 8  # chunks that are read together, each from another partition

_log = logging.getLogger(__name__)


class StoredResult(NamedTuple):
    at_ms: int
    value: bytes


Chunk = dict[int, StoredResult]  # by key


class ResultChunks:
    """Thread-safe. One caller reads from Kafka at a time, which bounds the cost. `accepts` filters by value."""

    def __init__(self, kafka: KafkaAccess | str, topic: str, accepts: Callable[[bytes], bool] = lambda _: True) -> None:
        self._topic = topic
        self._accepts = accepts
        self._consumer = SharedConsumer(lambda: span_consumer(kafka, group=reading_group(topic)))
        self._cache: dict[Span, tuple[Chunk, int]] = {}  # each with its size, the newest last
        self._lock = threading.Lock()
        self.close = self._consumer.close
        self.close_if_idle = self._consumer.close_if_idle

    def newest(self, wanted: Mapping[int, Sequence[Span]], timeout_s: float) -> dict[int, StoredResult | None]:
        """Return each key's newest record in its spans, or None if it was deleted. Omit the keys not read in time."""
        unread = {span for spans in wanted.values() for span in spans}
        newest: dict[int, StoredResult] = {}
        for span, chunk in self.read(frozenset(unread), timeout_s):
            unread.remove(span)
            for key in chunk.keys() & wanted.keys():
                newest[key] = max(chunk[key], newest.get(key, chunk[key]), key=_rank)
        return {key: newest.get(key) for key, spans in wanted.items() if unread.isdisjoint(spans)}

    def read(self, spans: Set[Span], timeout_s: float) -> Iterator[tuple[Span, Chunk]]:
        """Yield the chunks that could be read in time."""
        deadline = time.monotonic() + timeout_s
        with self._lock:
            cache = self._cache  # if `forget` replaces it meanwhile, this call's chunks must not reach the new one
            cached = {span: cache[span][0] for span in spans if span in cache}
        missing = sorted(spans - cached.keys(), key=lambda span: span.first)
        yield from cached.items()
        while missing and (left_s := deadline - time.monotonic()) > 0:
            together = {span.partition: span for span in reversed(missing[:PARALLEL_MAX])}
            missing = [span for span in missing if together.get(span.partition) != span]
            try:
                chunks = self._fetch(together, left_s)
            except Unavailable as error:
                _log.debug("results_not_fetched why=%s", error)
                return
            with self._lock:
                for span, chunk in chunks.items():
                    cache[span] = chunk, sum(len(each.value) for each in chunk.values())
                while len(cache) > CHUNKS_MAX or sum(size for _, size in cache.values()) > CHUNKS_BYTES_MAX:
                    del cache[next(iter(cache))]
            yield from chunks.items()

    def forget(self) -> None:
        """Start afresh, because the topic was replaced."""
        self._consumer.renew()
        self._cache = {}

    def _fetch(self, by_partition: dict[int, Span], timeout_s: float) -> dict[Span, Chunk]:
        found: dict[Span, list[Row]] = {span: [] for span in by_partition.values()}
        cursor = Cursor({(self._topic, number): records.Span(first, stop) for number, first, stop in found})
        with reading(f"topic {self._topic}"), self._consumer.use(timeout_s) as consumer:
            for (_, number), messages, _ in Search(consumer, [self._topic], timeout_s).batches(cursor):
                found[by_partition[number]] += map(row_of, messages)
        return {
            span: {
                int.from_bytes(key, "big"): StoredResult(at_ms, value)
                for _, at_ms, key, value in sorted(rows, key=lambda row: row[-1] != LOST_RESULT)  # the last one wins
                if len(key) == KEY_BYTES and self._accepts(value)
            }
            for span, rows in found.items()
        }


def _rank(result: StoredResult) -> tuple[bool, StoredResult]:
    """Prefer the newest record, but any real result to `LOST_RESULT`."""
    return result.value != LOST_RESULT, result
