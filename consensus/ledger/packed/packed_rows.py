"""A compact sorted table of `(key, a, b)` rows of 64-bit integers.

`claim_rows.py` uses it to store which node may run which task: the key is a task's ID, and the claim is packed into the
two values `a` and `b`. This module does not interpret them.

An outage can leave a million rows, so each takes only about 26 bytes. A dict of objects would take 200 bytes per row,
and one large array would move megabytes on each insert.

The rows are stored in a list of chunks, each with two arrays and at most 512 rows. A chunk in the list is never
mutated: a change copies its arrays (4 and 8 kB, about a microsecond). Freezing the table for a snapshot therefore
copies only the list, and other threads may read a chunk at any time.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgpack

from quorate.consensus.ledger.packed.little_endian import from_bytes, to_bytes

CHUNK_ROWS_MAX = 512
CHUNK_ROWS_FILLED = 384  # the size after a split or load, which leaves space for inserts
CHUNK_ROWS_MIN = 128  # smaller chunks are merged with a neighbor, so that removals do not leave many tiny ones
PIECE_CHUNKS = 16  # chunks per serialized piece of a snapshot

Row = tuple[int, int]  # the two values of a key, a and b
Change = tuple[int, Row | None]  # a key and its new row, or `None` to remove it


class Chunk(NamedTuple):
    """Consecutive rows, sorted by key."""

    keys: array[int]
    values: array[int]  # a and b of each key, interleaved

    def get(self, key: int) -> Row | None:
        keys, values = self
        position = bisect_left(keys, key)
        if position == len(keys) or keys[position] != key:
            return None
        return values[2 * position], values[2 * position + 1]


class PackedRows:
    """The table. One thread changes it, and other threads may call `read` and `rows`."""

    __slots__ = ("_chunks", "_count", "_first_keys")

    def __init__(self) -> None:
        self._chunks: list[Chunk] = []
        self._first_keys: list[int] = []  # first key of each chunk
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def copy(self) -> PackedRows:
        """Return a copy that shares the immutable chunks. This takes microseconds for a million rows."""
        other = PackedRows()
        other._chunks, other._first_keys, other._count = list(self._chunks), list(self._first_keys), self._count
        return other

    def get(self, key: int) -> Row | None:
        """Return the row of a key, or `None`. Only the writing thread may call this; other threads use `read`."""
        chunk_index = bisect_right(self._first_keys, key) - 1
        return self._chunks[chunk_index].get(key) if chunk_index >= 0 else None

    def get_all(self, keys: Sequence[int]) -> list[Row | None]:
        """Return the row of each key. The keys must be strictly ascending, because each search resumes the last."""
        found: list[Row | None] = []
        chunk_keys, values, position = array("Q"), array("Q"), 0
        end = -1  # the first key of the next chunk, or -1 if there is none
        for key in keys:
            if (end >= 0 and key >= end) or not found:  # the key is beyond the current chunk, or it is the first key
                chunk_index = bisect_right(self._first_keys, key) - 1
                chunk_keys, values = self._chunks[chunk_index] if chunk_index >= 0 else (array("Q"), array("Q"))
                position = 0
                end = self._first_keys[chunk_index + 1] if chunk_index + 1 < len(self._first_keys) else -1
            position = bisect_left(chunk_keys, key, position)
            if position < len(chunk_keys) and chunk_keys[position] == key:
                found.append((values[2 * position], values[2 * position + 1]))
            else:
                found.append(None)
        return found

    def read(self, keys: Sequence[int]) -> list[Row | None]:
        """Return the row of each key from one consistent state. Any thread may call this.

        It copies the list of chunks, which takes microseconds for a million rows.
        """
        chunks = list(self._chunks)
        indexes = ((key, bisect_right(chunks, key, key=_first_key) - 1) for key in keys)
        return [chunks[index].get(key) if index >= 0 else None for key, index in indexes]

    def within(self, first: int, stop: int) -> list[int]:
        """Return the stored keys in `range(first, stop)`."""
        found: list[int] = []
        chunk_index = max(bisect_right(self._first_keys, first) - 1, 0)
        while chunk_index < len(self._chunks) and self._first_keys[chunk_index] < stop:
            keys = self._chunks[chunk_index].keys
            found += keys[bisect_left(keys, first) : bisect_left(keys, stop)]
            chunk_index += 1
        return found

    def any_within(self, first: int, stop: int) -> bool:
        """Return whether any key in `range(first, stop)` is stored."""
        chunk_index = max(bisect_right(self._first_keys, first) - 1, 0)
        # The lowest key from `first` on is in this chunk or the next.
        for chunk in self._chunks[chunk_index : chunk_index + 2]:
            position = bisect_left(chunk.keys, first)
            if position < len(chunk.keys):
                return chunk.keys[position] < stop
        return False

    def change(self, changes: Sequence[Change]) -> None:
        """Store each row, or remove it if it is `None`. The keys must be strictly ascending."""
        change_index = 0
        while change_index < len(changes):
            # Copy the chunk of the next change, apply all changes that belong to it, and put the copy in its place.
            chunk_index = max(bisect_right(self._first_keys, changes[change_index][0]) - 1, 0)
            if self._chunks:
                keys, values = self._chunks[chunk_index].keys[:], self._chunks[chunk_index].values[:]
            else:
                keys, values = array("Q"), array("Q")
            size_before = len(keys)
            end = self._first_keys[chunk_index + 1] if chunk_index + 1 < len(self._first_keys) else None
            while change_index < len(changes) and (end is None or changes[change_index][0] < end):
                _change(keys, values, *changes[change_index])
                change_index += 1
            self._count += len(keys) - size_before
            self._put(chunk_index, keys, values)

    def rows(self) -> Iterator[tuple[int, int, int]]:
        """Yield every `(key, a, b)` as of the start of the iteration. Any thread may call this."""
        for keys, values in list(self._chunks):
            yield from zip(keys, values[::2], values[1::2], strict=True)

    def freeze(self) -> Iterator[bytes]:
        """Capture the table for a snapshot, and return an iterator over its serialized pieces."""
        return _pieces(list(self._chunks))

    def load(self, pieces: Sequence[bytes]) -> None:
        chunks: list[Chunk] = []
        for piece in pieces:
            key_bytes, value_bytes = msgpack.unpackb(piece)
            chunks += _split_into_chunks(from_bytes("Q", key_bytes), from_bytes("Q", value_bytes))
        if any(len(values) != 2 * len(keys) for keys, values in chunks):
            raise ValueError("a piece of packed rows has keys without their values")
        self._first_keys = [chunk.keys[0] for chunk in chunks]
        self._count = sum(len(chunk.keys) for chunk in chunks)
        self._chunks = chunks

    def _put(self, chunk_index: int, keys: array[int], values: array[int]) -> None:
        """Replace one chunk. Merge it with a neighbor if it is small, split it if large, and remove it if empty."""
        count = len(keys)
        chunks = len(self._chunks)
        if chunks and 0 < count <= CHUNK_ROWS_MAX and (count >= CHUNK_ROWS_MIN or chunks == 1):
            self._chunks[chunk_index], self._first_keys[chunk_index] = Chunk(keys, values), keys[0]  # the usual case
            return
        end = chunk_index + 1  # the chunks in `[chunk_index:end]` are replaced; a merge widens this range
        if count < CHUNK_ROWS_MIN:
            for neighbor in (chunk_index - 1, chunk_index + 1):
                if 0 <= neighbor < len(self._chunks):
                    other = self._chunks[neighbor]
                    if len(other.keys) + count <= CHUNK_ROWS_FILLED:
                        if neighbor < chunk_index:
                            chunk_index, keys, values = neighbor, other.keys + keys, other.values + values
                        else:
                            end, keys, values = neighbor + 1, keys + other.keys, values + other.values
                        break
        new = [Chunk(keys, values)] if 0 < len(keys) <= CHUNK_ROWS_MAX else _split_into_chunks(keys, values)
        self._chunks[chunk_index:end] = new
        self._first_keys[chunk_index:end] = [chunk.keys[0] for chunk in new]


def _first_key(chunk: Chunk) -> int:
    return chunk.keys[0]


def _change(keys: array[int], values: array[int], key: int, row: Row | None) -> None:
    """Insert, replace or remove one row in the arrays of a copied chunk."""
    if row is not None and (not keys or key > keys[-1]):  # the usual case, since keys are allocated in order
        keys.append(key)
        values.extend(row)
        return
    position = bisect_left(keys, key)
    exists = position < len(keys) and keys[position] == key
    if row is None:
        if exists:
            del keys[position]
            del values[2 * position : 2 * position + 2]
    elif exists:
        values[2 * position], values[2 * position + 1] = row
    else:
        keys.insert(position, key)
        values[2 * position : 2 * position] = array("Q", row)


def _split_into_chunks(keys: array[int], values: array[int]) -> list[Chunk]:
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
