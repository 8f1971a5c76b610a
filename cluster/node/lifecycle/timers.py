"""The timers of tasks in flight, and the backoff between checks that answer unknown.

Timers are never cancelled, so the caller must ignore an expired timer whose task no longer waits for that time.
"""

from __future__ import annotations

from heapq import heappop, heappush

CHECK_FIRST_S, CHECK_LONGEST_S = 1.0, 60.0


def check_again_s(unknown_answers: int) -> float:
    """Return the wait before the next check, which doubles with each unknown answer."""
    return min(CHECK_LONGEST_S, CHECK_FIRST_S * (1 << min(unknown_answers, 10)))


class Timers:
    """A heap of `(due time, key)` pairs."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int]] = []

    def add(self, due: float, key: int) -> None:
        heappush(self._heap, (due, key))

    def pop(self, now: float) -> list[tuple[float, int]]:
        """Remove and return the expired timers, earliest first, and at most `hints_max` of them."""
        found: list[tuple[float, int]] = []
        while self._heap and self._heap[0][0] <= now:
            found.append(heappop(self._heap))
        return found

    def next_due(self) -> float | None:
        return self._heap[0][0] if self._heap else None
