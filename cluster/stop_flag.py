"""A request to stop that a signal handler can make safely."""

from __future__ import annotations

import threading
from contextlib import suppress


class StopFlag:
    """A flag that is set once, for one waiting thread. `set` never blocks, and can serve as a signal handler.

    A signal handler must not set a `threading.Event`. It may interrupt the main thread while that holds the event's
    lock in `wait`, and then waits for the same lock forever.
    """

    def __init__(self) -> None:
        self.is_set = False
        self._gate = threading.Lock()
        self._gate.acquire()

    def set(self, *_: object) -> None:
        self.is_set = True
        with suppress(RuntimeError):  # an earlier call has released it
            self._gate.release()

    def wait(self, timeout_s: float) -> bool:
        """Return whether the flag is set, after waiting up to `timeout_s` for it."""
        return self.is_set or self._gate.acquire(timeout=timeout_s)
