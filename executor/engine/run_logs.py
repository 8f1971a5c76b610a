"""Keeps the log of each running task that has written to it, and ends the log when the task has its outcome."""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterable
from itertools import count

from quorate.executor.values.run_log import RUN_BITS, LogKind, LogPart, LogRow, RunLog
from quorate.executor.values.task import Outcome, Task


class RunLogs:
    """The logs by `Task.seq`. A task that writes nothing has none. Used only by the thread of the main loop."""

    def __init__(self) -> None:
        self.open: dict[int, RunLog] = {}
        self._changed: dict[RunLog, None] = {}  # an ordered set
        self._runs = count(1 + secrets.randbits(RUN_BITS))

    def add(self, task: Task, rows: Iterable[LogRow]) -> None:
        if (log := self.open.get(task.seq)) is None:
            log = self.open[task.seq] = RunLog(task.seq, task.key, task.attempt, next(self._runs))
        for row in rows:
            log.add(row)
        self._changed[log] = None

    def add_final_output(self, task: Task, text: str) -> None:
        """Log the output that came with an outcome, unless it has arrived while the task ran.

        A remote worker sends output only with the outcome, and so does a batch for all but its first task.
        """
        if (log := self.open.get(task.seq)) is None or not log.has_output:
            self.add(task, [LogRow(LogKind.OUTPUT.value, _now_ms(), text.encode("utf-8", "replace"))])

    def take(self, outcomes: Iterable[Outcome]) -> list[LogPart]:
        """End the logs of these outcomes, and return all rows that are new since the last call."""
        if not self.open:
            return []
        now_ms = _now_ms()
        for outcome in outcomes:
            if (log := self.open.pop(outcome.seq, None)) is not None:
                log.end(outcome.status.value, now_ms)
                self._changed[log] = None
        changed, self._changed = self._changed, {}
        return [part for log in changed for part in log.take()]


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
