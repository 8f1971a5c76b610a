"""Finds the Kafka offsets of delayed tasks by key, for queries about those tasks.

A node scans each partition of the delay tiers once (`delay_lookup.py`), and divides it into *chunks* of consecutive
offsets. Only a bitmap of each chunk's keys is kept, at about two bytes per key. A later lookup rereads the chunk that
contains the key. Chunks whose records have all left the tier are dropped at the next scan.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from pyroaring import BitMap64

from quorate.cluster.kafka.queries.search_cursor import merge_nearby
from quorate.cluster.values.log.records import PartitionId, Span

CHUNK_RECORDS = 2_000  # a lookup reads a whole chunk, which takes a few milliseconds
NEAR_RECORDS = 20_000  # reading through a gap of this size is faster than seeking past it


@dataclass(slots=True)
class _Chunk:
    """The keys of the records at the offsets `[first, stop)`."""

    first: int
    stop: int
    keys: BitMap64


class KeyIndex:
    """The chunks of each partition. Not thread-safe."""

    def __init__(self) -> None:
        self._chunks: dict[PartitionId, deque[_Chunk]] = {}

    def __len__(self) -> int:
        """Return the number of indexed records."""
        return sum(len(chunk.keys) for chunks in self._chunks.values() for chunk in chunks)

    def unread(self, partition: PartitionId, first: int, end: int) -> Span:
        """Return the part of the offsets `[first, end)` that is not indexed yet, and drop the chunks below `first`."""
        chunks = self._chunks.setdefault(partition, deque())
        while chunks and chunks[0].stop <= first:
            chunks.popleft()
        return Span(max(first, chunks[-1].stop) if chunks else first, end)

    def add(self, partition: PartitionId, keys: Sequence[int], span: Span) -> None:
        """Index the keys in `span`, which must follow the partition's previously indexed offsets."""
        chunks = self._chunks.setdefault(partition, deque())
        if chunks and len(chunks[-1].keys) + len(keys) <= CHUNK_RECORDS:
            chunks[-1].keys |= BitMap64(keys)
            chunks[-1].stop = span.stop
        else:
            chunks.append(_Chunk(*span, BitMap64(keys)))

    def spans(self, keys: Collection[int]) -> dict[PartitionId, list[Span]]:
        """Return the offset ranges that contain these keys, in order. Nearby ranges are merged."""
        wanted = BitMap64(keys)
        found = {
            partition: [Span(chunk.first, chunk.stop) for chunk in chunks if not chunk.keys.isdisjoint(wanted)]
            for partition, chunks in self._chunks.items()
        }
        return {partition: merge_nearby(spans, NEAR_RECORDS) for partition, spans in found.items() if spans}
