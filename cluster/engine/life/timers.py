"""The pauses between calls of a check that cannot determine a task's outcome.

A popped timer is only a hint, because its task may have moved on. It counts if the task still waits for that moment.
"""

from __future__ import annotations

from heapq import heappop, heappush

CHECK_FIRST_S, CHECK_LONGEST_S = 1.0, 60.0
CHECK_FOR_S = 600.0  # after this, the task is in doubt


def check_again_s(asked: int) -> float:
    return min(CHECK_LONGEST_S, CHECK_FIRST_S * (1 << min(asked, 10)))


class Timers:
    def __init__(self) -> None:
        self._heap: list[tuple[float, int]] = []

    def add(self, due: float, key: int) -> None:
        heappush(self._heap, (due, key))

    def pop(self, now: float, hints_max: int | None = None) -> list[tuple[float, int]]:
        found: list[tuple[float, int]] = []
        while self._heap and self._heap[0][0] <= now and len(found) != hints_max:
            found.append(heappop(self._heap))
        return found

    def next_due(self) -> float | None:
        return self._heap[0][0] if self._heap else None
