"""The tasks of one call of a batch handler in a worker process: their admission, cancellation and results.

A *batch handler* takes many tasks in one call, as a list of `Call` objects. Each task has its own row in the *slot
table*, the shared memory from which the node sees what is running, even after a crash.

A task is not *admitted* if its arguments are invalid, it has expired, or the node has lost its *lease* (the
time-limited right to run it). Such a task is reported before the call, so that a crash of the call cannot be attributed
to it.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from quorate.executor.errors import TaskCancelled
from quorate.executor.handlers.call import Call
from quorate.executor.task import Sample, Status
from quorate.executor.worker_process.calls import HandlerCall, Interrupt
from quorate.executor.worker_process.reporting.batch_outcomes import failed_call
from quorate.executor.worker_process.reporting.result_sender import FLUSH_BYTES
from quorate.executor.worker_process.services import Services
from quorate.executor.worker_process.task_context import TaskContext


class BatchRun:
    """One call of a batch handler.

    The thread that receives the node's commands calls `cancel`, and the main thread calls everything else. `tasks`
    holds the number of each task, and its `Task` fields as a list.

    Attributes:
        members: The admitted tasks by number, in the order of the calls.
    """

    def __init__(self, services: Services, call: HandlerCall, tasks: Sequence[tuple[int, list[Any]]]) -> None:
        self.members: dict[int, TaskContext] = {}
        self._services, self._call, self._tasks = services, call, dict(tasks)
        self._cancelled: set[int] = set()

    def cancel(self, number: int) -> None:
        if number in self._tasks:
            self._cancelled.add(number)

    @property
    def is_cancelled(self) -> bool:
        """Whether every task of the call has been cancelled, so that interrupting it harms no other task."""
        return self._cancelled.issuperset(self.members)

    def begin(self, is_interrupted: Callable[[], bool]) -> list[Call]:
        """Report the tasks that must not start, show the others as running, and return their calls."""
        services, table, calls = self._services, self._services.table, list[Call]()

        def is_cancelled(number: int) -> bool:
            return number in self._cancelled or is_interrupted()

        for number, task in self._tasks.items():
            _, _, _, _, arguments, _, _, lease, expires_ms, *_ = task
            context = TaskContext(number, task, services.side.reports, partial(is_cancelled, number))
            try:
                item = self._call.batch_item(arguments, context.make())
                services.admit(row=len(calls), lease=lease, expires_ms=expires_ms)
            except Exception as error:
                services.results.fail(number, task, self._call, error, why=None, sample=None, output=None)
                continue
            self.members[number] = context
            calls.append(item)
        if len(calls) < len(self._tasks):
            services.results.flush_and_wait()
        now_s = time.monotonic()
        table.starts[0] = 0.0  # the caller had marked the first task as running, but it may not have been admitted
        for row, number in enumerate(self.members):
            table.last_started = table.numbers[row] = number
            table.starts[row] = now_s
        return calls

    def end(self) -> float:
        """Stop showing the tasks as running, and return the time that they spent in `Context.io` blocks."""
        table = self._services.table
        for row, context in enumerate(self.members.values()):
            table.starts[row], table.numbers[row] = 0.0, 0
            self._services.leases.leave(row)
            context.end()
        return sum(context.io_s for context in self.members.values())

    def returned(self, values: Sequence[object], sample: Sample | None, output: str | None) -> None:
        """Report each task's result or exception. The first task and the failed ones get the call's output."""
        results, first_output = self._services.results, output
        for (number, context), value in zip(self.members.items(), values, strict=True):
            if isinstance(value, BaseException):
                interrupt = TaskCancelled if isinstance(value, TaskCancelled) and number in self._cancelled else None
                results.fail(number, context.fields, self._call, value, interrupt, sample, output)
            else:
                results.succeed(number, context.fields, value, sample, first_output)
            sample = first_output = None  # the call's measurement is reported only once
            if results.held_bytes > FLUSH_BYTES:  # together they may exceed a frame, or the worker's memory limit
                results.flush_and_wait()

    def raised(self, error: BaseException, why: Interrupt | None, sample: Sample | None, output: str | None) -> None:
        """Report the failure of the whole call for each task, and once to the `@on_failure` hooks.

        `why` is the timeout or cancellation that interrupted the call, if any.
        """
        results = self._services.results
        failed = failed_call(self._call, error, why, len(self.members))
        for number in self.members:
            status, fault = (Status.CANCELLED, None) if number in self._cancelled else (failed.status, failed.fault)
            results.end(
                number, status, error=failed.error, trace=failed.traceback, sample=sample, output=output, fault=fault
            )
            sample = None
        first = next(iter(self.members.values()))
        results.failures.run_failed(first.fields, error, failed.status, failed.fault)
