"""A compact map from strings or integers to small msgpack values, stored in immutable shards.

Each shard is a small dict packed with msgpack. Reading a value unpacks it and changing one packs it again, in
microseconds for a few entries. The 2^16 shards hold a million entries at about 15 per shard and 60 to 80 bytes per
entry, where a dict of tuples takes 250. Shards are never mutated, so a snapshot copies only the dict of shards, and any
thread may read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Generic, TypeVar
from zlib import crc32

import msgpack

SHARDS = 1 << 16
# A piece of a snapshot ends at this size or at PIECE_SHARDS shards, whichever comes first. The thread that writes it
# waits for the GIL several times per piece, so with small pieces a busy node would take minutes for a large map.
PIECE_BYTES = 1 << 20
PIECE_SHARDS = 512
EMPTY_SHARD = b"\x80"

Key = TypeVar("Key", str, int)


def shard_of(key: str | int) -> int:
    """Return the shard number of a key. Unlike `hash`, it is the same in every process."""
    return crc32(key.encode() if isinstance(key, str) else key.to_bytes(8, "big")) % SHARDS


class PackedMap(Generic[Key]):
    """A map that one thread changes and any thread may read. Values must not be `None`."""

    __slots__ = ("_count", "_last_entry_bytes", "_packer", "_shards")

    def __init__(self) -> None:
        self._shards: dict[int, bytes] = {}
        self._count = 0
        self._packer = msgpack.Packer()
        # By shard: the size of its last entry, if that was just appended. It can be updated without the others.
        self._last_entry_bytes: dict[int, int] = {}

    def __len__(self) -> int:
        return self._count

    def get(self, key: Key) -> Any:
        """Return the value of a key, or `None` if it is missing."""
        number = shard_of(key)
        return self.shard(number).get(key) if self._may_have(number, key) else None

    def put(self, key: Key, value: Any) -> None:
        number = shard_of(key)
        if self._may_have(number, key):
            shard = self.shard(number)
            self._count += key not in shard
            shard[key] = value
            self._store(number, shard)
        else:  # append the entry without unpacking the others
            size, entries = _split(self._shards.get(number, EMPTY_SHARD))
            entry = self._packer.pack(key) + self._packer.pack(value)
            self._shards[number] = b"".join((self._packer.pack_map_header(size + 1), entries, entry))
            self._last_entry_bytes[number] = len(entry)
            self._count += 1

    def update(self, key: Key, change: Callable[[Any], Any]) -> Any:
        """Replace an existing value with `change(value)` and return that, or `None`. Arrays are passed as tuples."""
        number = shard_of(key)
        data, packed_key = self._shards.get(number, EMPTY_SHARD), self._packer.pack(key)
        last_at = len(data) - self._last_entry_bytes.pop(number, 0)
        if data.startswith(packed_key, last_at):
            value_at = last_at + len(packed_key)
            value = change(msgpack.unpackb(data[value_at:], strict_map_key=False, use_list=False))
            self._shards[number] = data[:value_at] + self._packer.pack(value)
            return value
        shard = msgpack.unpackb(data, strict_map_key=False, use_list=False)
        if key in shard:
            shard[key] = change(shard[key])
            self._store(number, shard)
        return shard.get(key)

    def _store(self, number: int, shard: dict[Key, Any]) -> None:
        self._last_entry_bytes.pop(number, None)
        if shard:
            self._shards[number] = self._packer.pack(shard)
        else:
            del self._shards[number]

    def _may_have(self, number: int, key: Key) -> bool:
        return not isinstance(key, str) or key.encode() in self._shards.get(number, EMPTY_SHARD)

    def prune(self, number: int, keeps: Callable[[Any], bool]) -> list[Any]:
        """Remove the entries of one shard whose value `keeps` rejects. Return the remaining values."""
        shard = msgpack.unpackb(self._shards.get(number, EMPTY_SHARD), strict_map_key=False, use_list=False)
        kept = {key: value for key, value in shard.items() if keeps(value)}
        if len(kept) < len(shard):
            self._count -= len(shard) - len(kept)
            self._store(number, kept)
        return list(kept.values())

    def remove(self, key: Key) -> None:
        number = shard_of(key)
        shard = self.shard(number)
        if shard.pop(key, None) is not None:
            self._count -= 1
            self._store(number, shard)

    def shard(self, number: int) -> dict[Key, Any]:
        """Return an unpacked copy of a shard. Any thread may call this."""
        data = self._shards.get(number)
        return {} if data is None else msgpack.unpackb(data, strict_map_key=False)

    def items(self) -> Iterator[tuple[Key, Any]]:
        """Yield all items as of the start of the iteration. Any thread may call this."""
        for data in list(self._shards.values()):
            yield from msgpack.unpackb(data, strict_map_key=False).items()

    def freeze(self) -> Iterator[bytes]:
        """Capture the map for a snapshot, and return an iterator over its serialized pieces, which `load` reads."""
        # Insertion order follows the log, so it is the same on all nodes.
        return in_pieces(dict(self._shards).items(), PIECE_BYTES, PIECE_SHARDS)

    def load(self, pieces: Iterable[bytes]) -> None:
        shards = {number: data for piece in pieces for number, data in msgpack.unpackb(piece)}
        self._count = sum(_split(data)[0] for data in shards.values())
        self._shards, self._last_entry_bytes = shards, {}


def _split(shard: bytes) -> tuple[int, memoryview]:
    """Return the number of entries in a msgpack map, and the bytes after its header."""
    header = {0xDE: 3, 0xDF: 5}.get(shard[0], 1)
    return shard[0] & 0x0F if header == 1 else int.from_bytes(shard[1:header], "big"), memoryview(shard)[header:]


def in_pieces(rows: Iterable[tuple[Any, ...]], bytes_max: int, rows_max: int) -> Iterator[bytes]:
    """Serialize rows that end with a shard's bytes, and start a new piece whenever one of the limits is reached."""
    piece: list[tuple[Any, ...]] = []
    size = 0
    for row in rows:
        piece.append(row)
        size += len(row[-1])
        if size >= bytes_max or len(piece) >= rows_max:
            yield bytes(msgpack.packb(piece))
            piece, size = [], 0
    if piece:
        yield bytes(msgpack.packb(piece))
