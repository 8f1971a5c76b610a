"""A set of 63-bit keys, split into shards of 2^26 keys so that no single operation takes long.

The ledger stores the keys of executed tasks in a `ShardedBitmap`. A key's high bits are its shard's *number*, and the
shard stores only the *low* 26 bits. A batch of keys to add or look up is passed as `Keys`, a plain dict with one bitmap
(a *part*) per shard. The functions at the top are conversions and set operations for `Keys`.

The set is sharded because pyroaring holds the GIL during each call, which stalls all other threads. Copying a single
bitmap of a billion keys takes 0.8 s, and copying a half-full shard of 2^32 keys still takes 95 ms. A shard of 2^26 keys
takes at most 6 ms to copy, and 9 ms to optimize and serialize.

A shard with few keys is stored as a sorted array instead of a bitmap, to save memory. A million keys scattered over a
range of 10^12 take 6 bytes per key in arrays, but 77 bytes per key in bitmaps.

Snapshots are copy-on-write. `freeze` captures the current shards without copying them, and each bitmap is then copied
before its first change. Arrays are never changed in place. One thread changes the set, and any thread may use `in`.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import TypeAlias

import msgpack
from pyroaring import BitMap

from quorate.consensus.ledger.packed.little_endian import from_bytes, to_bytes
from quorate.consensus.ledger.packed.packed_map import in_pieces

SHARD_BITS = 26
SHARD_KEYS = 1 << SHARD_BITS
MASK = SHARD_KEYS - 1
PIECE_BYTES = 64 * 1024  # a snapshot is written in pieces, each ending at this size or at PIECE_SHARDS shards
PIECE_SHARDS = 256

SPARSE_KEYS_MAX = 2048  # limit for a shard stored as an array: 8 kB, copied in a microsecond or two
FEW_KEYS = 8  # up to this many keys, handling them singly is faster than building a bitmap

Shard: TypeAlias = "BitMap | array[int]"  # the keys' low bits; an array holds ascending 32-bit integers
Keys = dict[int, BitMap]  # shard number -> keys within the shard


def from_ranges(bounds: Sequence[int]) -> Keys:
    """Convert the ascending ranges `[first, stop, first, stop, ...]` to one bitmap per shard."""
    if not bounds:
        return {}
    if bounds[0] >> SHARD_BITS == (bounds[-1] - 1) >> SHARD_BITS:
        return {bounds[0] >> SHARD_BITS: _within_shard(bounds, bounds[0] & ~MASK)}
    bounds_by_shard: dict[int, list[int]] = {}
    for first, stop in zip(bounds[::2], bounds[1::2], strict=True):
        while first < stop:
            number = first >> SHARD_BITS
            end = min(stop, (number + 1) << SHARD_BITS)
            bounds_by_shard.setdefault(number, []).extend((first, end))
            first = end
    return {number: _within_shard(part, number << SHARD_BITS) for number, part in bounds_by_shard.items()}


def _within_shard(bounds: Sequence[int], base: int) -> BitMap:
    """Convert ranges that all lie in the shard starting at key `base` to a bitmap of offsets from `base`."""
    if len(bounds) == 2:
        return BitMap(range(bounds[0] - base, bounds[1] - base))
    firsts = [first - base for first in bounds[::2]]
    if sum(bounds[1::2]) - sum(bounds[::2]) == len(firsts):  # the lengths add up to one key per range
        return BitMap(firsts)
    keys = BitMap()
    for first, stop in zip(firsts, bounds[1::2], strict=True):
        keys.add_range(first, stop - base)
    return keys


def from_keys(keys: Sequence[int]) -> Keys:
    """Convert keys to one bitmap per shard. They may be in any order, but there must be at least one."""
    first, last = min(keys) >> SHARD_BITS, max(keys) >> SHARD_BITS
    if first == last:
        base = first << SHARD_BITS
        return {first: BitMap([key - base for key in keys] if base else keys)}
    by_shard: dict[int, list[int]] = {}
    for key in keys:
        by_shard.setdefault(key >> SHARD_BITS, []).append(key & MASK)
    return {number: BitMap(lows) for number, lows in by_shard.items()}


def to_list(keys: Keys) -> list[int]:
    """Return the full keys in ascending order."""
    found: list[int] = []
    for number in sorted(keys):
        found += map((number << SHARD_BITS).__add__, keys[number].to_array())
    return found


def has(keys: Keys, key: int) -> bool:
    part = keys.get(key >> SHARD_BITS)
    return part is not None and key & MASK in part


def count(keys: Keys) -> int:
    return sum(map(len, keys.values()))


def intersection(keys: Keys, others: Keys) -> Keys:
    return {number: both for number, part in keys.items() if number in others and (both := part & others[number])}


def union(keys: Keys, others: Keys) -> Keys:
    merged = {number: keys[number] | part if number in keys else part for number, part in others.items()}
    return {**keys, **merged}


def difference(keys: Keys, others: Keys) -> Keys:
    return {
        number: rest for number, part in keys.items() if (rest := part - others[number] if number in others else part)
    }


class ShardedBitmap:
    """A set of keys that only grows. One thread changes it."""

    __slots__ = ("_count", "_shards", "_unshared")

    def __init__(self) -> None:
        self._shards: dict[int, Shard] = {}
        self._unshared: set[int] = set()  # shards that no frozen state shares, which may be changed in place
        self._count = 0

    def __contains__(self, key: int) -> bool:
        shard = self._shards.get(key >> SHARD_BITS)
        return shard is not None and _has(shard, key & MASK)

    def __len__(self) -> int:
        return self._count

    def common(self, keys: Keys) -> Keys:
        """Return the intersection of `keys` and this set, as one bitmap per shard."""
        shared: Keys = {}
        for number, part in keys.items():
            shard = self._shards.get(number)
            if shard is not None:
                if len(part) <= FEW_KEYS:
                    both = BitMap([low for low in part if _has(shard, low)])
                else:
                    both = (shard if isinstance(shard, BitMap) else BitMap(shard)) & part
                if both:
                    shared[number] = both
        return shared

    def add(self, keys: Keys) -> None:
        """Add keys, none of which may be in the set yet."""
        for number, part in keys.items():
            shard = self._shards.get(number)
            if isinstance(shard, BitMap):
                if number not in self._unshared:
                    shard = self._shards[number] = shard.copy()
                    self._unshared.add(number)
                shard |= part
            elif (0 if shard is None else len(shard)) + len(part) <= SPARSE_KEYS_MAX:
                self._shards[number] = part.to_array() if shard is None else _merged(shard, part)
            else:
                self._shards[number] = part.copy() if shard is None else BitMap(shard) | part
                self._unshared.add(number)
            self._count += len(part)

    def freeze(self) -> Iterator[bytes]:
        """Capture the set for a snapshot, and return an iterator over its serialized pieces, which `load` reads."""
        frozen = dict(self._shards)
        self._unshared = set()
        return in_pieces(_serialized(frozen), PIECE_BYTES, PIECE_SHARDS)

    def load(self, pieces: Sequence[bytes]) -> None:
        """Replace the contents of the set with a snapshot from `freeze`."""
        shards: dict[int, Shard] = {}
        for piece in pieces:
            for number, is_bitmap, data in msgpack.unpackb(piece):
                shards[number] = BitMap.deserialize(data) if is_bitmap else from_bytes("I", data)
        self._unshared = {number for number, shard in shards.items() if isinstance(shard, BitMap)}
        self._count = sum(map(len, shards.values()))
        self._shards = shards


def _has(shard: Shard, low: int) -> bool:
    if isinstance(shard, BitMap):
        return low in shard
    position = bisect_left(shard, low)
    return position < len(shard) and shard[position] == low


def _merged(shard: array[int], part: BitMap) -> array[int]:
    """Return a new sorted array with the keys of both `shard` and `part`."""
    if len(part) > FEW_KEYS:
        merged: array[int] = (BitMap(shard) | part).to_array()
        return merged
    merged = shard[:]
    for low in part:
        merged.insert(bisect_left(merged, low), low)
    return merged


def _serialized(shards: dict[int, Shard]) -> Iterator[tuple[int, bool, bytes]]:
    """Yield each shard's number, whether it is a bitmap, and its bytes."""
    for number in sorted(shards):
        shard = shards[number]
        if isinstance(shard, BitMap):
            shard.run_optimize()  # safe for other threads: it changes only the representation and holds the GIL
            yield number, True, bytes(shard.serialize())
        else:
            yield number, False, to_bytes(shard)
