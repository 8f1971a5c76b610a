"""Rate-limits progress reports, so that a busy loop cannot flood the node.

Only the latest report of each task is sent, at most five times per second.
"""

from __future__ import annotations

from collections.abc import Callable

REPORT_EVERY_S = 0.2


class ProgressReports:
    """Pending reports, by task number.

    Any thread can add or forget reports. `wake` is called when one is due, and wakes the one thread that calls `take`
    and sends them.
    """

    def __init__(self, wake: Callable[[], None], clock: Callable[[], float]) -> None:
        self._wake = wake
        self._clock = clock
        self._newest: dict[int, tuple[float, float | None, str]] = {}
        self._sent_s: dict[int, float] = {}

    def add(self, number: int, done: float, total: float | None, note: str) -> None:
        self._newest[number] = (done, total, note)
        if number not in self._sent_s or self._clock() - self._sent_s[number] >= REPORT_EVERY_S:
            self._wake()

    def forget(self, number: int) -> None:
        """Discard the pending report of a task that has ended."""
        self._newest.pop(number, None)
        self._sent_s.pop(number, None)

    def take(self) -> list[list[object]]:
        """Remove and return the messages that are due."""
        if not self._newest:
            return []
        now_s = self._clock()
        messages: list[list[object]] = []
        for number in list(self._newest):
            if now_s - self._sent_s.get(number, -REPORT_EVERY_S) < REPORT_EVERY_S:
                continue
            report = self._newest.pop(number, None)
            if report is not None:
                self._sent_s[number] = now_s
                messages.append(["progress", number, *report])
        return messages
