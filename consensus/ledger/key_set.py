"""A set of keys that a caller can compare with the executed keys in a few bitmap operations."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pyroaring import BitMap

from quorate.consensus.ledger.packed.sharded_bitmap import MASK, SHARD_BITS, Keys, count, difference, from_ranges, has


class KeySet:
    """A compact set of keys, for `KeyService.executed_in`. It iterates and is indexed in ascending order.

    One thread may change the set while others pass it to `executed_in`.

    Args:
        ranges: The initial keys. The ranges may overlap and be in any order.
    """

    __slots__ = ("_parts",)

    def __init__(self, ranges: Iterable[range] = ()) -> None:
        bounds: list[int] = []
        for first, stop in sorted((each.start, each.stop) for each in ranges if each):
            if bounds and first <= bounds[-1]:
                bounds[-1] = max(bounds[-1], stop)
            else:
                bounds += first, stop
        self._parts = from_ranges(bounds)

    @classmethod
    def _of(cls, parts: Keys) -> KeySet:
        keys = cls.__new__(cls)
        keys._parts = parts
        return keys

    def __bool__(self) -> bool:
        return bool(self._parts)

    def __len__(self) -> int:
        return count(self._parts)

    def __contains__(self, key: int) -> bool:
        return has(self._parts, key)

    def __iter__(self) -> Iterator[int]:
        return ((number << SHARD_BITS) + low for number in sorted(self._parts) for low in self._parts[number])

    def __getitem__(self, index: int) -> int:
        for number, part in sorted(self._parts.items()):
            if index < len(part):
                return (number << SHARD_BITS) + int(part[index])
            index -= len(part)
        raise IndexError(index)

    def __sub__(self, others: KeySet) -> KeySet:
        return self._of({number: part.copy() for number, part in difference(self._parts, others._parts).items()})

    def add(self, key: int) -> None:
        """Add a key.

        Args:
            key: A positive 63-bit integer.
        """
        self._parts.setdefault(key >> SHARD_BITS, BitMap()).add(key & MASK)

    def discard(self, key: int) -> None:
        """Remove a key, if it is in the set.

        Args:
            key: The key to remove.
        """
        if (part := self._parts.get(key >> SHARD_BITS)) is not None:
            part.discard(key & MASK)
            if not part:
                del self._parts[key >> SHARD_BITS]
