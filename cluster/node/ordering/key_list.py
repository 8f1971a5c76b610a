"""The list in which the order table (`task_order.py`) stores the task keys of one order key.

Below, "key" always means a task's key, never an order key. A key is *unconfirmed* until Kafka is known to have the
task.

The list is packed into bytes, so that searching and copying it creates no Python objects.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence

_KEY = struct.Struct("<q")  # little-endian, because `rfind` is fastest if a key's first byte varies most

AreExecuted = Callable[[Sequence[int]], Sequence[bool]]


class KeyList:
    """The keys of one order, oldest first. An unconfirmed key is negated."""

    __slots__ = ("packed",)

    def __init__(self, packed: bytes = b"") -> None:
        self.packed = bytearray(packed)

    def __len__(self) -> int:
        return len(self.packed) // _KEY.size

    def __iter__(self) -> Iterator[int]:
        return iter(self.part(0, len(self)))

    def __contains__(self, key: int) -> bool:
        return self.find(key) is not None

    def __getitem__(self, index: int) -> int:
        return self.part(index, index + 1)[0]

    def __setitem__(self, index: int, key: int) -> None:
        _KEY.pack_into(self.packed, index * _KEY.size, key)

    def part(self, start: int, stop: int) -> tuple[int, ...]:
        """Return the keys at the indexes `[start, stop)`, up to the end of the list."""
        return struct.unpack_from(f"<{min(stop, len(self)) - start}q", self.packed, start * _KEY.size)

    def find(self, key: int) -> int | None:
        """Return the index of a key, with the given sign, or None."""
        needle, stop = _KEY.pack(key), len(self.packed)
        while (at := self.packed.rfind(needle, 0, stop)) >= 0:
            if at % _KEY.size == 0:
                return at // _KEY.size
            stop = at + _KEY.size - 1  # the match straddles two keys, so search on before it
        return None

    def extend(self, keys: Iterable[int]) -> None:
        self.packed += b"".join(map(_KEY.pack, keys))

    def delete(self, start: int, stop: int) -> None:
        del self.packed[start * _KEY.size : stop * _KEY.size]

    def first_unfinished(self, are_executed: AreExecuted) -> int:
        """Return the index of the first key that is not executed, or the length of the list."""
        # Ask about growing batches, because the answer is usually near the start.
        start, count = 0, 4
        while start < len(self):
            executed = are_executed([abs(key) for key in self.part(start, start + count)])
            if False in executed:
                return start + executed.index(False)
            start, count = start + count, 4 * count
        return len(self)

    def unfinished(self, are_executed: AreExecuted) -> list[int]:
        """Return the keys that are not executed, with their signs."""
        executed = are_executed([abs(key) for key in self])
        return [key for key, is_executed in zip(self, executed, strict=True) if not is_executed]
