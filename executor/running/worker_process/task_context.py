"""Creates a task's `Context` on demand, because most handlers do not take one."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from quorate.executor.handlers.context import Context
from quorate.executor.retries import Retry
from quorate.executor.values.key_sequence import unpack_keys
from quorate.executor.values.task import Level, Task
from quorate.executor.values.traces import traceparent_here

if TYPE_CHECKING:  # it needs Linux, and `quorate.testing` imports this module on any system
    from quorate.executor.running.worker_process.side_thread import SideThread


def context_of(task: Task, retry: Retry | None, **callbacks: Any) -> Context:
    """Return the context of a run under the policy `retry`. `callbacks` are passed to `Context`."""
    failures = task.answered if task.failures is None else task.failures
    return Context(
        key=task.key,
        attempt=task.attempt,
        handler=task.handler,
        kind=task.kind,
        trace=task.trace,
        metadata=task.metadata,
        lost_attempts=max(0, task.attempt - 1 - task.answered),
        tenant=task.tenant,
        tags=task.tags,
        after=unpack_keys(task.after) if task.after else (),
        priority=cast(Any, Level(max(task.level, Level.HIGH)).name.lower()),
        is_last_attempt=retry is None or failures + 1 >= retry.max_attempts,
        **callbacks,
    )


class TaskContext:
    """Holds what is needed to build a task's `Context`, which `make` does.

    A handler in another language, such as Java or C, is called with this object instead of a `Context`.

    Args:
        _number: The number by which the node identifies this run.
        fields: The task that runs.
        _retry: The handler's retry policy.
        _side_thread: Sends the task's progress reports and its log, and knows of a shutdown.
        _costs: Receives the task's corrected cost under its number.
        is_cancelled: Returns whether the task has been interrupted.
    """

    __slots__ = ("_context", "_costs", "_number", "_retry", "_side_thread", "fields", "is_cancelled")

    def __init__(
        self,
        number: int,
        fields: Task,
        retry: Retry | None,
        side_thread: SideThread,
        costs: dict[int, int],
        is_cancelled: Callable[[], bool],
    ) -> None:
        self._number = number
        self.fields = fields
        self._retry = retry
        self._side_thread = side_thread
        self._costs = costs
        self.is_cancelled = is_cancelled
        self._context: Context | None = None

    def make(self) -> Context:
        """Return the context, which is created on the first call."""
        if self._context is None:
            self._context = context_of(
                self.fields,
                self._retry,
                report=self._report,
                emit=partial(self._side_thread.log.emit, self._number),
                report_cost=partial(self._costs.__setitem__, self._number),
                is_cancelled=self.is_cancelled,
                is_stopping=partial(self._side_thread.stopping.__contains__, self._number),
            )
        return self._context

    def _report(self, done: float, total: float | None, note: str) -> None:
        self._side_thread.reports.add(self._number, done, total, note)
        self._side_thread.log.progress(self._number, done, total, note)

    @property
    def trace(self) -> str:
        """The W3C `traceparent` of the current span, or that of the submit if there is no span."""
        return traceparent_here(self.fields.trace)

    def progress(self, done: float, total: float | None, note: str) -> None:
        """Report progress, as `Context.progress` does."""
        self.make().progress(done, total, note)

    @property
    def io_s(self) -> float:
        """The seconds that the handler has spent in `Context.io` blocks."""
        return 0.0 if self._context is None else self._context.io_s

    def end(self) -> None:
        """Log the last progress report. The status no longer needs it, because the task has ended."""
        if self._context is not None:
            self._side_thread.reports.forget(self._number)
            self._side_thread.log.log_progress(self._number)
