"""Counts failures by handler, and logs a warning for each retried run and an error for each dead task.

The log is rate-limited, and reports how many lines were suppressed.
"""

from __future__ import annotations

import logging
from collections import Counter

from quorate.executor.internal_api import LoggedTask

LINES_PER_SECOND_MAX = 50

_log = logging.getLogger("quorate.tasks")


class FailureLog:
    """Logs the first line of each error. One thread records failures, and any thread may copy the counters."""

    def __init__(self) -> None:
        self._second_ends_at = 0.0
        self._logged = 0
        self._suppressed = 0
        self.retried: Counter[str] = Counter()
        self.dead: Counter[str] = Counter()

    def retrying(self, handler: str, key: int, attempt: int, after_s: float, error: str) -> None:
        """Record a failed run that will be retried after `after_s`."""
        self.retried[handler] += 1
        self._write(logging.WARNING, "run_failed", handler, key, attempt, f"retrying in {after_s:.1f} s: {error}")

    def died(self, handler: str, key: int, attempt: int, reason: str) -> None:
        """Record a task that has failed permanently."""
        self.dead[handler] += 1
        self._write(logging.ERROR, "task_died", handler, key, attempt, reason)

    def turn(self, now: float, *, is_stopping: bool) -> None:
        """Report the suppressed lines once per second, or immediately if there may be no later turn."""
        is_new_second = now >= self._second_ends_at
        if self._suppressed and (is_new_second or is_stopping):
            _log.warning(
                "more_runs_failed count=%d: these failures were not logged individually; see `quorate tasks` and `quorate dead list`",
                self._suppressed,
            )
            self._suppressed = 0
        if is_new_second:
            self._second_ends_at, self._logged = now + 1.0, 0

    def _write(self, level: int, event: str, handler: str, key: int, attempt: int, why: str) -> None:
        if self._logged >= LINES_PER_SECOND_MAX:
            self._suppressed += 1
            return
        self._logged += 1
        task = LoggedTask(handler, key, attempt)
        _log.log(level, "%s why=%s", event, why.partition("\n")[0], extra={"task": task})
