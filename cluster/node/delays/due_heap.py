"""A heap of the tasks that are due soon, bounded in number and bytes.

The entries are stored in a list, and a *slot* is an index into it. Each heap item is one integer, `due_ms << 24 |
slot`, so it costs 56 bytes and no objects are compared. When the heap is full, the caller stops reading delayed tasks
from Kafka. Those tasks run late, but are not lost.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from typing import Generic, TypeVar

TASKS_MAX = 200_000
BYTES_MAX = 64 << 20
SLOT_BITS = 24
_SLOTS = 1 << SLOT_BITS

T = TypeVar("T")


class DueHeap(Generic[T]):
    """Entries of any type, each with a due time and a size."""

    def __init__(self, *, tasks_max: int = TASKS_MAX, bytes_max: int = BYTES_MAX) -> None:
        assert 0 < tasks_max <= _SLOTS, "a slot must fit its bits"
        self._tasks_max = tasks_max
        self._bytes_max = bytes_max
        self._heap: list[int] = []
        self._entries: list[tuple[T, int] | None] = []  # by slot: the entry and its size, or None if it is free
        self._free: list[int] = []  # slots to reuse
        self.held_bytes = 0

    def __len__(self) -> int:
        return len(self._heap)

    @property
    def is_full(self) -> bool:
        return len(self._heap) >= self._tasks_max or self.held_bytes >= self._bytes_max

    @property
    def next_ms(self) -> int | None:
        """The earliest due time, or None if the heap is empty."""
        return self._heap[0] >> SLOT_BITS if self._heap else None

    def push(self, due_ms: int, entry: T, size_bytes: int) -> None:
        """Add an entry. The heap must not be full."""
        assert not self.is_full, "nothing may be read while the heap is full"
        if self._free:
            slot = self._free.pop()
            self._entries[slot] = entry, size_bytes
        else:
            slot = len(self._entries)
            self._entries.append((entry, size_bytes))
        self.held_bytes += size_bytes
        heappush(self._heap, due_ms << SLOT_BITS | slot)

    def pop(self, now_ms: int, count_max: int) -> list[T]:
        """Remove and return up to `count_max` due entries, earliest first."""
        found: list[T] = []
        end = (now_ms + 1) << SLOT_BITS  # the smallest item that is not due yet
        while self._heap and self._heap[0] < end and len(found) < count_max:
            found.append(self._release(heappop(self._heap) & (_SLOTS - 1)))
        return found

    def drop(self, is_gone: Callable[[T], bool]) -> None:
        """Remove the entries for which `is_gone` returns true."""
        kept: list[int] = []
        for item in self._heap:
            slot = item & (_SLOTS - 1)
            held = self._entries[slot]
            assert held is not None
            entry, _ = held
            if is_gone(entry):
                self._release(slot)
            else:
                kept.append(item)
        heapify(kept)
        self._heap = kept

    def _release(self, slot: int) -> T:
        """Free a slot and return its entry."""
        held = self._entries[slot]
        assert held is not None
        self._entries[slot] = None
        self._free.append(slot)
        entry, size_bytes = held
        self.held_bytes -= size_bytes
        return entry
