"""Delays Kafka offset commits until the completion of their tasks is recorded on disk.

A finished task is marked in the ledger. With `--sync interval`, a mark is acknowledged before it is on disk. If the
task's offset were committed immediately and all nodes then lost power, the mark would be lost, and Kafka would not
deliver the task again either.

An offset is therefore committed only after a *flush* that started after its task had finished. A flush is a ledger call
that returns when all entries up to its own are on the disks of a quorum. A node first stores any aliases that the
ledger lacks (`alias_repair.py`).

Flushes are numbered, and run one at a time. A caller that wants to commit takes a *ticket*, the number of the next
flush, and commits once that flush or a later one has succeeded. All callers that arrive during one flush share the next
one, so there are few flushes under any load.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial


class FlushBarrier:
    """Tracks the ledger's flushes. Any thread may call these methods. `start` starts a flush."""

    def __init__(self, start: Callable[[], Future[None]]) -> None:
        self._start = start
        self._lock = threading.Lock()
        self._started = 0  # the number of the latest flush that was started
        self._succeeded = 0  # the number of the latest flush that succeeded
        self._is_running = False

    def is_over(self, ticket: int) -> bool:
        """Return whether the ticket's flush has succeeded. If not, start a flush unless one is running."""
        if ticket <= self._succeeded:
            return True
        self.ticket()
        return False

    def ticket(self) -> int:
        """Return a ticket for all tasks that have finished so far, and start its flush unless another is running."""
        with self._lock:
            if self._is_running:  # it may have started too early for this caller
                return self._started + 1
            self._started += 1
            self._is_running = True
            number = self._started
        self._start().add_done_callback(partial(self._ended, number))
        return number

    def _ended(self, number: int, future: Future[None]) -> None:
        with self._lock:
            self._is_running = False
            if future.exception() is None:
                self._succeeded = number
