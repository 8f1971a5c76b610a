"""A node's in-memory index of task results, which says for each task where its result is, or that it has expired.

Results are records in a Kafka topic, and are available for `ttl_s`. Each belongs to a *key*, the task's integer ID. The
index caches the newest values. For the older ones, it remembers only which *chunk* (a short range of offsets) contains
the key. That costs a few bytes per key, and the caller reads the chunk from Kafka.

A task that returns None stores no result. So if a task has finished, the whole topic has been indexed, and the index
does not have the key, the caller concludes that the result is None. An expired result must never be mistaken for that,
so the index keeps the expired keys in a bitmap, and reports them as *gone*.

A node that starts later cannot rebuild that bitmap, because Kafka has deleted the records. Nodes therefore periodically
write their *floor* to the topic: a key above all keys whose results are gone. The new node passes such a floor to
`assume_gone_below`, and then reports every missing result below it as gone.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Generic, NamedTuple, TypeVar

from pyroaring import BitMap64

VALUES_MAX = 100_000
VALUES_BYTES_MAX = 64 * 1024 * 1024
CHUNK_RECORDS = 1_000  # a lookup reads a whole chunk, which takes tens of milliseconds
CHUNK_BYTES = 2 * 1024 * 1024  # keeps that time short for large results
RECORDS_MAX = 10_000_000  # at about 3 bytes each; beyond this, the oldest results expire early
SLACK_MIN_S = 600.0  # see `slack_s`
CHUNKS_PER_SLACK = 8  # a chunk expires as a whole, so its records may span at most `slack_s` divided by this

Item = TypeVar("Item")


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

    `spans` are the ranges to read, newest first, if the value is not cached. `is_gone` means that the result has
    expired or may have.
    """

    value: bytes | None = None
    spans: tuple[Span, ...] = ()
    is_gone: bool = False


@dataclass(slots=True)
class _Chunk:
    """A closed range of records, with the keys that have a result in it."""

    span: Span
    newest_ms: int
    keys: BitMap64


@dataclass(slots=True)
class _OpenChunk:
    """The chunk of a partition to which records are still added. It covers the offsets `[first, stop)`."""

    first: int
    oldest_ms: int
    newest_ms: int = 0
    stop: int = 0
    size_bytes: int = 0
    keys: BitMap64 = field(default_factory=BitMap64)


class BoundedCache(Generic[Item]):
    """The newest items by key, bounded in number and in bytes."""

    def __init__(self, size_of: Callable[[Item], int], *, items_max: int, bytes_max: int) -> None:
        self._size_of, self._items_max, self._bytes_max = size_of, items_max, bytes_max
        self._items: OrderedDict[Hashable, Item] = OrderedDict()
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._items)

    def get(self, key: Hashable) -> Item | None:
        return self._items.get(key)

    def put(self, key: Hashable, item: Item) -> None:
        if (old := self._items.pop(key, None)) is not None:
            self._bytes -= self._size_of(old)
        self._items[key] = item
        self._bytes += self._size_of(item)
        while len(self._items) > self._items_max or self._bytes > self._bytes_max:
            self.drop_oldest()

    def oldest(self) -> Item | None:
        return next(iter(self._items.values()), None)

    def drop_oldest(self) -> None:
        self._bytes -= self._size_of(self._items.popitem(last=False)[1])


class ResultIndex:
    """The index. Not thread-safe. `floor` is above all keys whose results are known to be gone.

    In its methods, `now_ms` is this node's wall clock, and `at_ms` is that of the node that stored the result.
    """

    def __init__(self, ttl_s: float, *, chunk_records: int = CHUNK_RECORDS, records_max: int = RECORDS_MAX) -> None:
        self._ttl_ms, self._chunk_duration_ms = int(ttl_s * 1000), int(slack_s(ttl_s) * 1000) // CHUNKS_PER_SLACK
        self._chunk_records, self._records_max = chunk_records, records_max
        # The cached values, each with the time at which it was stored.
        self._values: BoundedCache[tuple[int, bytes]] = BoundedCache(
            lambda item: len(item[1]), items_max=VALUES_MAX, bytes_max=VALUES_BYTES_MAX
        )
        self._open: dict[int, _OpenChunk] = {}  # by partition
        self._chunks: deque[_Chunk] = deque()  # in the order in which they were closed
        self._record_count = 0
        self._gone_keys = BitMap64()
        self._assumed_gone_below = 0
        self.floor = 0

    def __len__(self) -> int:
        """Return the number of indexed records."""
        return self._record_count

    def has_expired(self, at_ms: int, now_ms: int) -> bool:
        return at_ms + self._ttl_ms <= now_ms

    def add(self, partition: int, offset: int, at_ms: int, key: int, value: bytes, now_ms: int) -> None:
        """Index a result record. The records of a partition must be passed in order."""
        if self.has_expired(at_ms, now_ms):
            self._mark_gone(BitMap64([key]))
            return
        self._values.put(key, (at_ms, value))
        chunk = self._open.get(partition)
        if chunk is not None and at_ms - chunk.oldest_ms > self._chunk_duration_ms:
            self._close(partition)
            chunk = None
        if chunk is None:
            chunk = self._open[partition] = _OpenChunk(offset, at_ms)
        self._record_count += key not in chunk.keys  # a task that ran twice has two records
        chunk.keys.add(key)
        chunk.stop, chunk.newest_ms = offset + 1, max(chunk.newest_ms, at_ms)
        chunk.size_bytes += len(value)
        if len(chunk.keys) >= self._chunk_records or chunk.size_bytes >= CHUNK_BYTES:
            self._close(partition)
            while self._record_count > self._records_max:
                self._drop_chunk()

    def assume_gone_below(self, floor: int) -> None:
        """Record that results of keys below `floor` may have been deleted before this node could read them."""
        self._assumed_gone_below = max(self._assumed_gone_below, floor)
        self.floor = max(self.floor, floor)

    def forget_offsets(self) -> None:
        """Treat the results that are not cached as gone, because their topic was replaced."""
        for partition in list(self._open):
            self._close(partition)
        while self._chunks:
            self._drop_chunk()

    def find(self, keys: Iterable[int], now_ms: int) -> dict[int, Found]:
        """Return each key's cached result, or where to read it, or whether it is gone."""
        found: dict[int, Found] = {}
        uncached: dict[int, tuple[Span, ...]] = {}
        for key in keys:
            if (cached := self._values.get(key)) is None:
                uncached[key] = ()
            else:
                found[key] = self.unless_expired(*cached, now_ms)
        if uncached:
            for span, in_span in self._spans(BitMap64(uncached)):
                for key in in_span:
                    uncached[key] += (span,)
        for key, spans in uncached.items():
            is_gone = not spans and (key in self._gone_keys or key < self._assumed_gone_below)
            found[key] = Found(spans=spans, is_gone=is_gone)
        return found

    def unless_expired(self, at_ms: int, value: bytes, now_ms: int) -> Found:
        return Found(is_gone=True) if self.has_expired(at_ms, now_ms) else Found(value)

    def expire(self, now_ms: int) -> None:
        """Drop the cached values and the chunks that have expired."""
        while (oldest := self._values.oldest()) is not None and self.has_expired(oldest[0], now_ms):
            self._values.drop_oldest()
        for partition, chunk in list(self._open.items()):
            if self.has_expired(chunk.newest_ms, now_ms):
                self._close(partition)
        while self._chunks and self.has_expired(self._chunks[0].newest_ms, now_ms):
            self._drop_chunk()

    def _spans(self, keys: BitMap64) -> Iterator[tuple[Span, BitMap64]]:
        """Yield the spans of chunks, newest first, each with those of `keys` that it contains."""
        for partition, chunk in self._open.items():
            yield Span(partition, chunk.first, chunk.stop), keys & chunk.keys
        for closed in reversed(self._chunks):
            if keys.intersect(closed.keys):
                yield closed.span, keys & closed.keys

    def _close(self, partition: int) -> None:
        chunk = self._open.pop(partition)
        span = Span(partition, chunk.first, chunk.stop)
        self._chunks.append(_Chunk(span, chunk.newest_ms, chunk.keys.copy()))  # the copy has no spare capacity

    def _drop_chunk(self) -> None:
        chunk = self._chunks.popleft()
        self._record_count -= len(chunk.keys)
        self._mark_gone(chunk.keys)

    def _mark_gone(self, keys: BitMap64) -> None:
        self._gone_keys |= keys
        self.floor = max(self.floor, keys.max() + 1)
