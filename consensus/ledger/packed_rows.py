"""A compact sorted table of `(key, a, b)` rows of 64-bit integers.

An outage can leave a million rows, so each takes only about 26 bytes. A dict of objects would take 200 bytes per row,
and one large array would move megabytes on each insert.

The rows are stored in a list of chunks, each with two arrays and at most 512 rows. A chunk in the list is never
mutated: a change copies its arrays (4 and 8 kB, about a microsecond). Freezing therefore copies only the list, and
other threads may read a chunk at any time.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgpack

from quorate.consensus.ledger.little_endian import from_bytes, to_bytes

CHUNK_ROWS_MAX = 512
CHUNK_ROWS_FILLED = 384  # the size after a split or load, which leaves space for inserts
CHUNK_ROWS_MIN = 128  # smaller chunks are merged with a neighbor, so that removals do not leave many tiny ones
PIECE_CHUNKS = 16

Row = tuple[int, int]
Change = tuple[int, Row | None]


class Chunk(NamedTuple):
    keys: array[int]
    values: array[int]  # a and b of each key, interleaved


class PackedRows:
    __slots__ = ("_chunks", "_count", "_firsts")

    def __init__(self) -> None:
        self._chunks: list[Chunk] = []
        self._firsts: list[int] = []  # first key of each chunk
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def copy(self) -> PackedRows:
        """Return a copy that shares the immutable chunks. This takes microseconds for a million rows."""
        other = PackedRows()
        other._chunks, other._firsts, other._count = list(self._chunks), list(self._firsts), self._count
        return other

    def get(self, key: int) -> Row | None:
        """Return the row of a key, or `None`. Only the writing thread may call this; other threads use `read`."""
        at = bisect_right(self._firsts, key) - 1
        if at < 0:
            return None
        keys, values = self._chunks[at]
        place = bisect_left(keys, key)
        if place == len(keys) or keys[place] != key:
            return None
        return values[2 * place], values[2 * place + 1]

    def get_all(self, keys: Sequence[int]) -> list[Row | None]:
        """Return the row of each key. The keys must be strictly ascending, because each search resumes the last."""
        found: list[Row | None] = []
        stored, values, place, end = array("Q"), array("Q"), 0, -1  # end: first key of the next chunk
        for key in keys:
            if key >= end >= 0 or not found:
                at = bisect_right(self._firsts, key) - 1
                stored, values = self._chunks[at] if at >= 0 else (array("Q"), array("Q"))
                place, end = 0, self._firsts[at + 1] if at + 1 < len(self._firsts) else -1
            place = bisect_left(stored, key, place)
            if place < len(stored) and stored[place] == key:
                found.append((values[2 * place], values[2 * place + 1]))
            else:
                found.append(None)
        return found

    def read(self, keys: Sequence[int]) -> list[Row | None]:
        """Return the row of each key from one consistent state. Any thread may call this.

        It copies the list of chunks, which takes microseconds for a million rows.
        """
        chunks = list(self._chunks)
        found: list[Row | None] = []
        for key in keys:
            at = bisect_right(chunks, key, key=_first) - 1
            row = None
            if at >= 0:
                stored, values = chunks[at]
                place = bisect_left(stored, key)
                if place < len(stored) and stored[place] == key:
                    row = values[2 * place], values[2 * place + 1]
            found.append(row)
        return found

    def within(self, first: int, stop: int) -> list[int]:
        """Return the stored keys in `range(first, stop)`."""
        found: list[int] = []
        at = max(bisect_right(self._firsts, first) - 1, 0)
        while at < len(self._chunks) and self._firsts[at] < stop:
            keys = self._chunks[at].keys
            found += keys[bisect_left(keys, first) : bisect_left(keys, stop)]
            at += 1
        return found

    def any_within(self, first: int, stop: int) -> bool:
        at = max(bisect_right(self._firsts, first) - 1, 0)
        for chunk in self._chunks[at : at + 2]:
            place = bisect_left(chunk.keys, first)
            if place < len(chunk.keys):
                return chunk.keys[place] < stop
        return False

    def change(self, changes: Sequence[Change]) -> None:
        """Store each row, or remove it if it is `None`. The keys must be strictly ascending."""
        at_change = 0
        while at_change < len(changes):
            at = max(bisect_right(self._firsts, changes[at_change][0]) - 1, 0)
            if self._chunks:
                keys, values = self._chunks[at].keys[:], self._chunks[at].values[:]
            else:
                keys, values = array("Q"), array("Q")
            before = len(keys)
            end = self._firsts[at + 1] if at + 1 < len(self._firsts) else None
            while at_change < len(changes) and (end is None or changes[at_change][0] < end):
                _change(keys, values, *changes[at_change])
                at_change += 1
            self._count += len(keys) - before
            self._put(at, keys, values)

    def rows(self) -> Iterator[tuple[int, int, int]]:
        """Yield every `(key, a, b)` as of the start of the iteration. Any thread may call this."""
        for keys, values in list(self._chunks):
            yield from zip(keys, values[::2], values[1::2], strict=True)

    def freeze(self) -> Iterator[bytes]:
        return _pieces(list(self._chunks))

    def load(self, pieces: Sequence[bytes]) -> None:
        chunks: list[Chunk] = []
        for piece in pieces:
            key_bytes, value_bytes = msgpack.unpackb(piece)
            chunks += _cut(from_bytes("Q", key_bytes), from_bytes("Q", value_bytes))
        if any(len(values) != 2 * len(keys) for keys, values in chunks):
            raise ValueError("a piece of packed rows has keys without their values")
        self._firsts = [chunk.keys[0] for chunk in chunks]
        self._count = sum(len(chunk.keys) for chunk in chunks)
        self._chunks = chunks

    def _put(self, at: int, keys: array[int], values: array[int]) -> None:
        """Replace chunk `at`. Merge it with a neighbor if it is small, split it if large, and remove it if empty."""
        count = len(keys)
        chunks = len(self._chunks)
        if chunks and 0 < count <= CHUNK_ROWS_MAX and (count >= CHUNK_ROWS_MIN or chunks == 1):
            self._chunks[at], self._firsts[at] = Chunk(keys, values), keys[0]  # the usual case
            return
        end = at + 1
        if count < CHUNK_ROWS_MIN:
            for neighbour in (at - 1, at + 1):
                if 0 <= neighbour < len(self._chunks):
                    other = self._chunks[neighbour]
                    if len(other.keys) + count <= CHUNK_ROWS_FILLED:
                        if neighbour < at:
                            at, keys, values = neighbour, other.keys + keys, other.values + values
                        else:
                            end, keys, values = neighbour + 1, keys + other.keys, values + other.values
                        break
        new = [Chunk(keys, values)] if 0 < len(keys) <= CHUNK_ROWS_MAX else _cut(keys, values)
        self._chunks[at:end] = new
        self._firsts[at:end] = [chunk.keys[0] for chunk in new]


def _first(chunk: Chunk) -> int:
    return chunk.keys[0]


def _change(keys: array[int], values: array[int], key: int, row: Row | None) -> None:
    if row is not None and (not keys or key > keys[-1]):  # the usual case, since keys are allocated in order
        keys.append(key)
        values.extend(row)
        return
    place = bisect_left(keys, key)
    there = place < len(keys) and keys[place] == key
    if row is None:
        if there:
            del keys[place]
            del values[2 * place : 2 * place + 2]
    elif there:
        values[2 * place], values[2 * place + 1] = row
    else:
        keys.insert(place, key)
        values[2 * place : 2 * place] = array("Q", row)


def _cut(keys: array[int], values: array[int]) -> list[Chunk]:
    return [
        Chunk(keys[start : start + CHUNK_ROWS_FILLED], values[2 * start : 2 * (start + CHUNK_ROWS_FILLED)])
        for start in range(0, len(keys), CHUNK_ROWS_FILLED)
    ]


def _pieces(chunks: list[Chunk]) -> Iterator[bytes]:
    for start in range(0, len(chunks), PIECE_CHUNKS):
        part = chunks[start : start + PIECE_CHUNKS]
        keys = b"".join(to_bytes(chunk.keys) for chunk in part)
        values = b"".join(to_bytes(chunk.values) for chunk in part)
        yield bytes(msgpack.packb([keys, values]))
