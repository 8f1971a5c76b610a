"""Creates a task's `Context` on demand, because most handlers do not take one."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.executor.handlers.context import Context
from quorate.executor.running.ipc.task_fields import TRACE
from quorate.executor.running.worker_process.reporting.progress_reports import ProgressReports
from quorate.executor.values.traces import traceparent_here


class TaskContext:
    """Holds what is needed to build a task's `Context`, which `make` does.

    A handler in another language, such as Java or C, is called with this object instead of a `Context`.

    Args:
        number: The number by which the node identifies this run.
        fields: The `Task` as a list.
        reports: Receives the task's progress reports.
        is_cancelled: Returns whether the task has been cancelled or has timed out.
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
        _, key, attempt, handler, _, kind, *_, answered, trace, metadata, _ = self.fields
        self._context = Context(
            key=key,
            attempt=attempt,
            handler=handler,
            kind=kind,
            trace=trace,
            metadata=metadata,
            lost_attempts=max(0, attempt - 1 - answered),  # `answered` counts the attempts that reported a failure
            report=lambda done, total, note: self._reports.add(self._number, done, total, note),
            is_cancelled=self.is_cancelled,
        )
        return self._context

    @property
    def trace(self) -> str:
        """The W3C `traceparent` of the current span, or that of the submit if there is no span."""
        return traceparent_here(self.fields[TRACE])

    def progress(self, done: float, total: float | None, note: str) -> None:
        """Report progress, as `Context.progress` does."""
        (self._context or self.make()).progress(done, total, note)

    @property
    def io_s(self) -> float:
        """The seconds that the handler has spent in `Context.io` blocks."""
        return 0.0 if self._context is None else self._context.io_s

    def end(self) -> None:
        """Discard the pending progress report, because the task has ended."""
        if self._context is not None:
            self._reports.forget(self._number)
