"""Ends the waits for tasks when the local replica of the ledger shows that they have finished.

A wait is a callback, so it needs no thread of its own. One thread, which exists only while there are waits, ends those
whose time is up.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import compress

from quorate.cluster.watched_thread import OnDemandThread

WAITS_MAX = 10_000  # further waits end at once
CLOSING_POLL_S = 0.25
TIMEOUT_STEP_S = 0.005  # timeouts that are this close together are handled in one pass


@dataclass(slots=True, eq=False)
class _Wait:
    keys: Sequence[int]  # those that may be unfinished
    deadline: float


class FinishWaits:
    """Thread-safe. `executed` returns for each key whether its task has finished. `is_closing` ends all waits."""

    def __init__(
        self,
        executed: Callable[[Sequence[int]], Sequence[bool]],
        is_closing: threading.Event,
        failed: Callable[[BaseException], None],
    ) -> None:
        self._executed = executed
        self._is_closing = is_closing
        self._callbacks: dict[_Wait, Callable[[], object]] = {}
        self._has_short_wait = threading.Event()
        self._timeouts = OnDemandThread("wait-timeouts", self._end_overdue, failed)

    def unfinished(self, keys: Sequence[int]) -> list[int]:
        return [key for key, is_done in zip(keys, self._executed(keys), strict=True) if not is_done]

    def add(self, keys: Sequence[int], timeout_s: float, callback: Callable[[], object]) -> Callable[[], None]:
        """Call `callback` once, on any thread, when the tasks have finished or after the timeout. It must not block.

        Return a function that ends the wait early.
        """
        if not keys or timeout_s <= 0 or len(self._callbacks) >= WAITS_MAX:
            callback()
            return lambda: None
        wait = _Wait(keys, time.monotonic() + timeout_s)
        self._callbacks[wait] = callback  # before the lookup, so that no change is missed
        self._timeouts.start()
        if timeout_s < CLOSING_POLL_S:
            self._has_short_wait.set()
        self._check(wait)
        return partial(self._end, wait)

    def wait(self, keys: Sequence[int], timeout_s: float) -> None:
        """Block until the tasks have finished, at most for the timeout. The caller's thread keeps its own time."""
        ended, wait = threading.Event(), _Wait(keys, time.monotonic() + timeout_s)
        self._callbacks[wait] = ended.set
        self._check(wait)
        while not (self._is_closing.is_set() or ended.wait(min(wait.deadline - time.monotonic(), CLOSING_POLL_S))):
            if time.monotonic() >= wait.deadline:
                break
        self._end(wait)

    def ledger_changed(self) -> None:
        if waits := list(self._callbacks):  # the copy is atomic
            # The last key usually finishes last.
            for wait in compress(waits, self._executed([wait.keys[-1] for wait in waits])):
                self._check(wait)

    def _check(self, wait: _Wait) -> None:
        if keys := self.unfinished(wait.keys):
            wait.keys = keys
        else:
            self._end(wait)

    def _end(self, wait: _Wait) -> None:
        if (callback := self._callbacks.pop(wait, None)) is not None:
            callback()

    def _end_overdue(self) -> None:
        while waits := list(self._callbacks):
            left_s = min(wait.deadline for wait in waits) - time.monotonic()
            self._has_short_wait.wait(min(max(left_s, TIMEOUT_STEP_S), CLOSING_POLL_S))
            self._has_short_wait.clear()
            now = time.monotonic()
            for wait in waits:
                if wait.deadline <= now or self._is_closing.is_set():
                    self._end(wait)
