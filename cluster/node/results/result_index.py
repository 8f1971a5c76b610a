"""A node's in-memory index of task results, which says for each task where its result is, or that it has expired.

Results are records in a Kafka topic, and are available for `ttl_s`. The index caches the newest values. For the older
ones, it remembers only which *chunk* (a short range of offsets) contains the key, and the caller reads that chunk from
Kafka. Dead-letter records are indexed in the same way.

A task that returns None usually stores no result. So if a task has finished, the whole topic has been indexed, and the
index does not have the key, the caller concludes that the result is None. An expired result must never be mistaken for
that, so the index remembers every key that ever had a result, and reports the expired ones as *gone*. For the results
that Kafka deleted before the node could read them, see `floors.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from itertools import chain
from typing import Any, NamedTuple

from pyroaring import BitMap64

from quorate.cluster.values.formats.lost_result import LOST_RESULT

VALUES_MAX = 100_000
VALUES_BYTES_MAX = 64 * 1024 * 1024
CHUNK_RECORDS = 1_000  # a lookup reads a whole chunk, which takes tens of milliseconds
CHUNK_BYTES = 2 * 1024 * 1024  # keeps that time short for large results
EXPIRED_KEYS_MAX = 1 << 28  # at one bit each; further below the floor, every missing result counts as gone
DISTANT_KEYS_MAX = 1 << 24  # this many keys are kept even there, because skipped keys make recent ones distant
SLACK_MIN_S = 600.0  # see `slack_s`
CHUNKS_PER_SLACK = 8  # a chunk expires as a whole, so its records may span at most `slack_s` divided by this

Entry = tuple[int, int, int, bytes]  # a record's offset, timestamp, task key and value


def slack_s(ttl_s: float) -> float:
    """Return how much longer than `ttl_s` Kafka keeps results, to allow for clock skew and for writing the floor."""
    return max(SLACK_MIN_S, ttl_s / 8)


class Span(NamedTuple):
    """The offsets `[first, stop)` of one partition."""

    partition: int
    first: int
    stop: int


class Found(NamedTuple):
    """The result of a lookup.

    `spans` are the ranges to read if the value is not cached. `is_gone` means that the result has expired or may have.
    """

    value: bytes | None = None
    spans: tuple[Span, ...] = ()
    is_gone: bool = False


@dataclass(slots=True, order=True)
class _Chunk:
    """The offsets `[first, stop)` of a partition, with the keys that have a result there. The oldest sorts first."""

    newest_ms: int
    partition: int
    first: int
    stop: int
    keys: BitMap64 = field(compare=False)
    oldest_ms: int = 0
    size_bytes: int = 0


class ResultIndex:
    """The index. Not thread-safe. `floor` is above all keys whose results are known to be gone.

    In its methods, `now_ms` is this node's wall clock, and `at_ms` is that of the node that stored the result.
    """

    def __init__(self, ttl_s: float, *, chunk_records: int = CHUNK_RECORDS) -> None:
        self._ttl_ms = int(ttl_s * 1000)
        self._chunk_duration_ms = int(slack_s(ttl_s) * 1000) // CHUNKS_PER_SLACK
        self._chunk_records = chunk_records
        # The cache has two generations. When the newer one is half full, it replaces the older one.
        self._newer: dict[int, Entry] = {}
        self._older: dict[int, Entry] = {}
        self._newer_bytes = 0
        self._open: dict[tuple[int, bool], _Chunk] = {}  # those that still grow, by partition and `is_backlog`
        self._closed: list[_Chunk] = []  # a heap
        self._keys = BitMap64()  # those that have or had a result
        self._assumed_gone_below = 0
        self.floor = 0

    def __len__(self) -> int:
        """Return the number of indexed records."""
        return sum(len(chunk.keys) for chunk in self._chunks())

    def has_expired(self, at_ms: int, now_ms: int) -> bool:
        return at_ms + self._ttl_ms <= now_ms

    def add(self, partition: int, entries: Sequence[Entry], now_ms: int, *, is_backlog: bool = False) -> None:
        """Index the next records of a partition, or of its backlog, whose values are not cached."""
        stream, expired_ms = (partition, is_backlog), now_ms - self._ttl_ms
        chunk = self._open.get(stream)
        for offset, at_ms, key, value in entries:
            if at_ms <= expired_ms:
                self.floor = max(self.floor, key + 1)
                continue
            if (
                chunk is None
                or offset - chunk.first >= self._chunk_records
                or chunk.size_bytes >= CHUNK_BYTES
                or at_ms - chunk.oldest_ms > self._chunk_duration_ms
            ):
                self._close(stream)
                chunk = self._open[stream] = _Chunk(at_ms, partition, offset, offset, BitMap64(), at_ms)
            chunk.keys.add(key)
            chunk.stop = offset + 1
            chunk.size_bytes += len(value)
            if at_ms > chunk.newest_ms:
                chunk.newest_ms = at_ms
        by_key = {entry[2]: entry for entry in entries}
        self._keys.update(list(by_key))
        if not is_backlog:
            self._cache(by_key)

    def assume_gone_below(self, floor: int) -> None:
        """Record that results of keys below `floor` may have been deleted before this node could read them."""
        self._assumed_gone_below = max(self._assumed_gone_below, floor)
        self.floor = max(self.floor, floor)

    def forget_offsets(self) -> None:
        """Treat the results that are not cached as gone, because their topic was replaced."""
        self.floor = max([self.floor, *(chunk.keys.max() + 1 for chunk in self._chunks())])
        self._open, self._closed = {}, []

    def find(self, keys: Iterable[int], now_ms: int) -> dict[int, Found]:
        """Return each key's cached result, or where to read it, or whether it is gone."""
        found: dict[int, Found] = {}
        uncached: list[int] = []
        for key in keys:
            # A cached `LOST_RESULT` may hide the real result, which is then in a chunk.
            if (cached := self._newer.get(key) or self._older.get(key)) is not None and cached[3] != LOST_RESULT:
                found[key] = self.unless_expired(cached[1], cached[3], now_ms)
            elif key in self._keys or key < self._assumed_gone_below:
                found[key] = Found(is_gone=True)  # unless a chunk has it
                uncached.append(key)
            else:
                found[key] = Found()
        return found | {key: Found(spans=spans) for key, spans in self.spans(uncached).items()}

    def spans(self, keys: Sequence[int]) -> dict[int, tuple[Span, ...]]:
        """Return the spans of those keys that are in a chunk."""
        found: dict[int, tuple[Span, ...]] = {}
        if keys:
            wanted = BitMap64(keys)
            for chunk in self._chunks():
                if wanted.intersect(chunk.keys):
                    span = Span(chunk.partition, chunk.first, chunk.stop)
                    found |= {key: (*found.get(key, ()), span) for key in wanted & chunk.keys}
        return found

    def keys_by_age(self, now_ms: int) -> tuple[list[BitMap64], list[BitMap64]]:
        """Return the keys of the chunks that have reached half of the TTL, and those of the others."""
        older, newer = list[BitMap64](), list[BitMap64]()
        for chunk in self._chunks():
            is_older = (chunk.oldest_ms or chunk.newest_ms) <= now_ms - self._ttl_ms // 2
            (older if is_older else newer).append(chunk.keys)
        return older, newer

    def unless_expired(self, at_ms: int, value: bytes, now_ms: int) -> Found:
        return Found(is_gone=True) if self.has_expired(at_ms, now_ms) else Found(value)

    def expire(self, now_ms: int) -> None:
        """Drop the chunks that have expired."""
        for stream, chunk in list(self._open.items()):
            if self.has_expired(chunk.newest_ms, now_ms):
                self._close(stream)
        while self._closed and self.has_expired(self._closed[0].newest_ms, now_ms):
            self.floor = max(self.floor, heappop(self._closed).keys.max() + 1)
        horizon = self.floor - EXPIRED_KEYS_MAX
        if horizon > 0 and self._keys.range_cardinality(0, horizon) > DISTANT_KEYS_MAX:
            self.assume_gone_below(horizon)
            self._keys.remove_range(0, horizon)

    def state(self) -> list[Any]:
        """Return everything except the cached values, as lists, integers and bytes."""
        chunks = [(one.newest_ms, one.partition, one.first, one.stop, one.keys.serialize()) for one in self._chunks()]
        return [self.floor, self._assumed_gone_below, _compact(self._keys).serialize(), chunks]

    def restore(self, state: Sequence[Any]) -> None:
        """Fill an empty index from the `state` of one with the same TTL."""
        self.floor, self._assumed_gone_below, all_keys, chunks = state
        self._keys = BitMap64.deserialize(all_keys)
        closed = [
            _Chunk(newest_ms, partition, first, stop, BitMap64.deserialize(keys))
            for newest_ms, partition, first, stop, keys in chunks
        ]
        heapify(closed)
        self._closed = closed

    def _chunks(self) -> Iterable[_Chunk]:
        return chain(self._open.values(), self._closed)

    def _cache(self, entries: dict[int, Entry]) -> None:
        self._newer |= entries
        self._newer_bytes += sum([len(entry[3]) for entry in entries.values()])
        if 2 * len(self._newer) > VALUES_MAX or 2 * self._newer_bytes > VALUES_BYTES_MAX:
            self._older = self._newer if self._newer_bytes <= VALUES_BYTES_MAX else {}
            self._newer, self._newer_bytes = {}, 0

    def _close(self, stream: tuple[int, bool]) -> None:
        if (chunk := self._open.pop(stream, None)) is not None:
            chunk.keys = _compact(chunk.keys)
            heappush(self._closed, chunk)


def _compact(keys: BitMap64) -> BitMap64:
    copy = keys.copy()  # it has no spare capacity
    copy.run_optimize()
    return copy
