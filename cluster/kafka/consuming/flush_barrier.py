"""Offsets wait for the disks under their marks: of use with `--sync interval` (shell: a lock, and the ledger's answers).

There a mark is answered before it is on a disk. Were the offset of its record committed at once, and the power of all nodes gone within the
interval, the task would be neither executed nor ever delivered again. So an offset is committed only when a flush has come back that began
after its record was completed: a call of the ledger whose entry, and all before it, is on the disks of a majority. One flush serves all
that asked while the one before it was under way, so they are few, whatever the load.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial

LOOK_AGAIN_S = 0.05  # how often a waiting caller restarts a failed flush


class FlushBarrier:
    """Any thread. `start` begins a flush; None: each mark is on the disks before it is answered, so there is nothing to wait for."""

    def __init__(self, start: Callable[[], Future[None]] | None) -> None:
        self._start = start
        self._changed = threading.Condition()
        self._begun = self._over = 0
        self._is_under_way = False

    def ticket(self) -> int:
        """Return the number of the next flush to start, which covers every task completed before this call."""
        if self._start is None:
            return 0
        with self._changed:
            if self._is_under_way:
                return self._begun + 1
        return self._begin()

    def is_over(self, ticket: int) -> bool:
        """Begins it, unless one was begun that has not failed."""
        with self._changed:
            if ticket <= self._over:
                return True
            must_begin = not self._is_under_way
        if must_begin:
            self._begin()
        return False

    def wait(self, ticket: int, timeout_s: float) -> bool:
        """`timeout_s` 0 or less: looks once."""
        deadline = time.monotonic() + timeout_s
        while not self.is_over(ticket):
            with self._changed:
                left_s = deadline - time.monotonic()
                if left_s <= 0:
                    return False
                self._changed.wait_for(lambda: ticket <= self._over, min(left_s, LOOK_AGAIN_S))
        return True

    def _begin(self) -> int:
        assert self._start is not None
        with self._changed:
            if self._is_under_way:  # another thread started a flush, possibly too early for this caller
                return self._begun + 1
            self._begun += 1
            self._is_under_way = True
            number = self._begun
        self._start().add_done_callback(partial(self._ended, number))
        return number

    def _ended(self, number: int, future: Future[None]) -> None:
        with self._changed:
            self._is_under_way = False
            if future.exception() is None:
                self._over = number
            self._changed.notify_all()
