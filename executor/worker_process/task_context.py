"""Creates a task's `Context` on demand, because most handlers do not take one."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.executor.context import Context
from quorate.executor.ipc.task_fields import TRACE
from quorate.executor.traces import traceparent_here
from quorate.executor.worker_process.reporting.progress_reports import ProgressReports


class TaskContext:
    """The source of a task's `Context`, and the `ForeignTask` that a foreign handler receives.

    `fields` is the `Task` as a list. `is_cancelled` returns whether the task has been interrupted.
    """

    __slots__ = ("_context", "_number", "_reports", "fields", "is_cancelled")

    def __init__(
        self, number: int, fields: list[Any], reports: ProgressReports, is_cancelled: Callable[[], bool]
    ) -> None:
        self._number = number
        self.fields = fields
        self._reports = reports
        self.is_cancelled = is_cancelled
        self._context: Context | None = None

    def make(self) -> Context:
        _, key, attempt, handler, _, kind, *_, answered, trace, metadata = self.fields
        self._context = Context(
            key=key,
            attempt=attempt,
            handler=handler,
            kind=kind,
            trace=trace,
            metadata=metadata,
            lost_attempts=max(0, attempt - 1 - answered),
            report=lambda done, total, note: self._reports.add(self._number, done, total, note),
            is_cancelled=self.is_cancelled,
        )
        return self._context

    @property
    def trace(self) -> str:
        return traceparent_here(self.fields[TRACE])

    def progress(self, done: float, total: float | None, note: str) -> None:
        """Report progress, as `Context.progress` does."""
        (self._context or self.make()).progress(done, total, note)

    @property
    def io_s(self) -> float:
        return 0.0 if self._context is None else self._context.io_s

    def end(self) -> None:
        """Discard the pending progress report, because the task has ended."""
        if self._context is not None:
            self._reports.forget(self._number)
