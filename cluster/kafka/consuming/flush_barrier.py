"""Delays Kafka offset commits until the completion of their tasks is recorded on disk.

A finished task is marked in the ledger. With `--sync interval`, a mark is acknowledged before it is on disk. If the
task's offset were committed immediately and all nodes then lost power, the mark would be lost, and Kafka would not
deliver the task again either.

An offset is therefore committed only after a *flush* that started after its task had finished. A flush is a ledger call
that returns when all entries up to its own are on the disks of a quorum.

Flushes are numbered, and run one at a time. A caller that wants to commit takes a *ticket*, the number of the next
flush, and commits once that flush or a later one has succeeded. All callers that arrive during one flush share the next
one, so there are few flushes under any load.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial

RECHECK_INTERVAL_S = 0.05  # how often a waiting caller checks whether it has to start another flush


class FlushBarrier:
    """Tracks the ledger's flushes. Any thread may call these methods.

    Args:
        start: The function that starts a flush. Pass None if every mark is on disk before it is acknowledged, so that
            no caller has to wait.
    """

    def __init__(self, start: Callable[[], Future[None]] | None) -> None:
        self._start = start
        self._changed = threading.Condition()
        self._started = 0  # the number of the latest flush that was started
        self._succeeded = 0  # the number of the latest flush that succeeded
        self._is_running = False

    def ticket(self) -> int:
        """Return a ticket for all tasks that have finished so far, and start its flush unless another is running."""
        if self._start is None:
            return 0
        with self._changed:
            if self._is_running:
                return self._started + 1
        return self._start_flush()

    def is_over(self, ticket: int) -> bool:
        """Return whether the ticket's flush has succeeded. If not, start a flush unless one is running."""
        with self._changed:
            if ticket <= self._succeeded:
                return True
            must_start = not self._is_running
        if must_start:
            self._start_flush()
        return False

    def wait(self, ticket: int, timeout_s: float) -> bool:
        """Return whether the ticket's flush succeeds within `timeout_s`. A timeout of 0 or less checks once."""
        deadline = time.monotonic() + timeout_s
        while not self.is_over(ticket):
            with self._changed:
                left_s = deadline - time.monotonic()
                if left_s <= 0:
                    return False
                self._changed.wait_for(lambda: ticket <= self._succeeded, min(left_s, RECHECK_INTERVAL_S))
        return True

    def _start_flush(self) -> int:
        """Start a flush unless one is running, and return the ticket that covers the caller."""
        assert self._start is not None
        with self._changed:
            if self._is_running:  # another thread started a flush, possibly too early for this caller
                return self._started + 1
            self._started += 1
            self._is_running = True
            number = self._started
        self._start().add_done_callback(partial(self._ended, number))
        return number

    def _ended(self, number: int, future: Future[None]) -> None:
        with self._changed:
            self._is_running = False
            if future.exception() is None:
                self._succeeded = number
            self._changed.notify_all()
