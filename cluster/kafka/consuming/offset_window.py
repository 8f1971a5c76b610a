"""Computes the offset that may be committed when records are completed out of order.

The low watermark is the first uncompleted offset, or else the offset after the last delivered record. Offsets need not
be contiguous, because compaction leaves gaps. A commit never passes an uncompleted record, so that record is delivered
again after a crash.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from operator import lt


class OffsetWindow:
    """The offsets of one partition while it is assigned, from its low watermark on. Amortized O(1) per record."""

    __slots__ = ("_done", "_order", "_position", "committed")

    def __init__(self) -> None:
        self._order: deque[int] = deque()  # the delivered offsets from the low watermark on
        self._done: set[int] = set()  # those of them that are completed
        self._position: int | None = None
        self.committed: int | None = None

    def __len__(self) -> int:
        """Return the number of records from the low watermark to the last delivered one, completed or not."""
        return len(self._order)

    def deliver(self, offsets: Sequence[int]) -> None:
        """Add delivered offsets. Raises `ValueError`, and adds none, unless each is higher than all before it."""
        position = self._position
        if position is not None and offsets[0] < position:
            raise ValueError(f"offset {offsets[0]} delivered again; expected {position} or more")
        if not all(map(lt, offsets, offsets[1:])):
            raise ValueError(f"offsets {offsets[0]} to {offsets[-1]} of one batch are not in increasing order")
        self._order.extend(offsets)
        self._position = offsets[-1] + 1

    def complete(self, offsets: Sequence[int]) -> None:
        """Complete offsets, ignoring those that are already completed or below the low watermark."""
        order, done = self._order, self._done
        if not order:
            return
        first = order[0]
        if min(offsets) < first:
            offsets = [offset for offset in offsets if offset >= first]
        done.update(offsets)
        while order and order[0] in done:
            done.discard(order.popleft())

    def to_commit(self) -> int | None:
        """Return the offset to commit, or None if it equals `committed`, which the caller sets."""
        watermark = self._order[0] if self._order else self._position
        return None if watermark is None or watermark == self.committed else watermark
