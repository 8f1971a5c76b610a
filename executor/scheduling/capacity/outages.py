"""Tells an outage of a batch handler's service from a bad task, so that the outage does not break up the backlog.

The tasks of a call that keeps failing are retried in smaller batches. If more than two calls with several tasks fail in
a row, the service is probably down, and further calls would only shrink more batches. A bad task can cause this too if
the handler has no other work, but then the first call with another task corrects the mistake.

During such an *outage*, the handler is called with one task at a time, at a falling rate. The failure of that task is
its own, and shrinks no batch. The first success ends the outage.
"""

from __future__ import annotations

from collections import Counter

from quorate.executor.retries import SHARED_MAX

INTERVAL_MIN_S, INTERVAL_MAX_S = 0.02, 2.0  # between two calls during an outage
INTERVAL_PER_SECOND = 1 / 8  # the interval grows with the outage, so recovery is noticed after this part of its length


class Outages:
    """The handlers that are in an outage. Any thread may use `in`."""

    def __init__(self) -> None:
        self._failed_in_a_row: Counter[str] = Counter()
        self._since_s: dict[str, float] = {}

    def __bool__(self) -> bool:
        return bool(self._since_s)

    def __contains__(self, handler: str) -> bool:
        return handler in self._since_s

    def batch_failed(self, handler: str, now: float) -> bool:
        """Record that a call with several tasks has failed as a whole. Return whether that begins an outage."""
        self._failed_in_a_row[handler] += 1
        if handler in self._since_s or self._failed_in_a_row[handler] <= SHARED_MAX:
            return False
        self._since_s[handler] = now
        return True

    def call_succeeded(self, handler: str) -> bool:
        """Record that a task has succeeded. Return whether that ends an outage."""
        self._failed_in_a_row.pop(handler, None)
        return self._since_s.pop(handler, None) is not None

    def rates(self, now: float) -> dict[str, float]:
        """Return the calls per second that each of these handlers may make."""
        return {
            handler: 1 / min(max(INTERVAL_MIN_S, INTERVAL_PER_SECOND * (now - since_s)), INTERVAL_MAX_S)
            for handler, since_s in self._since_s.items()
        }
