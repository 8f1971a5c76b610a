"""Runs one task in a worker's event loop (see `loop_form.py`), and reports its result.

`run` looks up the handler, starts its timeout and awaits it. `interrupt` cancels the handler after a timeout or a
cancellation request. Finally, `send_result` reports the return value or the exception to the node.

The handler's coroutine is awaited through a wrapper that drives it step by step. A *step* is the code that runs between
two suspensions, and a long one blocks all other coroutines. If the handler calls `fork`, the wrapper makes the child
process exit, so that the child cannot act as the worker (`GuardedCoroutine`). For a sample of the runs, it also
measures the handler's cost (`MeasuredCoroutine`). All coroutines of a loop share one thread, so the thread's CPU clock
must be read around each step, which would be too slow for every run.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Coroutine, Generator
from dataclasses import dataclass
from typing import Any

from quorate.executor.handlers.context import Context
from quorate.executor.running.worker_process.calls import HandlerCall, Interrupt, InvalidCall
from quorate.executor.running.worker_process.fork_guard import ForkGuard
from quorate.executor.running.worker_process.forms.task_inbox import TaskInbox
from quorate.executor.running.worker_process.reporting.thread_clocks import ThreadClocks
from quorate.executor.running.worker_process.services import POLL_S, WorkerServices
from quorate.executor.running.worker_process.task_context import TaskContext
from quorate.executor.running.worker_process.wrapped_call import wrapped
from quorate.executor.values.task import Sample, Task


@dataclass(frozen=True, slots=True, kw_only=True)
class LoopServices:
    """What all tasks of a loop share. `on_end` is called when a handler ends, and `on_timeout` at its timeout."""

    services: WorkerServices
    inbox: TaskInbox
    clocks: ThreadClocks
    on_end: Callable[[CoroutineTask], None]
    on_timeout: Callable[[CoroutineTask], None]


class CoroutineTask:
    """A task that runs in the event loop.

    Attributes:
        _shared: What all tasks of this worker share.
        number: The number by which the node identifies this run.
        row: The task's row in the slot table.
        fields: The `Task` as a list.
        capture: Collects the handler's output.
        started_count_if_alone: How many tasks the worker had started when this task began, or 0 if another task was
            running then. If the worker's count is the same at the end, this task ran alone.
        call: The handler's function and settings, once they have been looked up.
        interrupted: Why the task was interrupted, if it was. It is set at most once.
        blocker: What keeps an interrupted task from ending, for the error message.
    """

    __slots__ = (
        "_context",
        "_error",
        "_is_in_handler",
        "_measured",
        "_sample",
        "_shared",
        "_timer",
        "_value",
        "asyncio_task",
        "blocker",
        "call",
        "capture",
        "fields",
        "interrupted",
        "number",
        "row",
        "started_count_if_alone",
    )

    def __init__(self, shared: LoopServices, number: int, row: int, fields: Task, started_count_if_alone: int) -> None:
        self._shared = shared
        self.number = number
        self.row = row
        self.fields = fields
        self.started_count_if_alone = started_count_if_alone
        self.asyncio_task: asyncio.Task[None] | None = None
        self.call: HandlerCall | None = None
        self.interrupted: Interrupt | None = None
        self.blocker = "coroutine"
        self._value: object = None
        self._error: BaseException | None = None
        self._context: TaskContext | None = None
        self._measured: MeasuredCoroutine | None = None  # set only if this run is measured
        self._sample: Sample | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_in_handler = False  # whether the handler is running and can be cancelled
        self.capture = self._shared.services.output.capture()
        self.capture.task, self.capture.number = self.fields, self.number

    def interrupt(self, why: Interrupt) -> None:
        """Cancel the handler. If it has not started yet, `_start_handler` sees `interrupted` and does not start it."""
        self.interrupted = why
        if self._is_in_handler and self.asyncio_task is not None:
            self.asyncio_task.cancel()

    async def run(self) -> None:
        """Run the handler, and record its return value or any exception that it raises."""
        services = self._shared.services
        services.output.enter(self.capture)
        try:
            self._value = await self._start_handler()
        except BaseException as error:
            self._error = error
        while self._error is not None and self.interrupted is not None and not services.has_stopped(self.fields):
            self.blocker = "thread"
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(POLL_S)
        # Clear the task's start time and lease, so that a later crash of the process is not attributed to this task.
        services.slot_table.starts[self.row] = 0.0
        services.leases.leave(self.row)
        self._is_in_handler = False
        if self._timer is not None:
            self._timer.cancel()
        if self._measured is not None:
            self._sample = self._measure(self._measured)
        if self._context is not None:
            self._context.end()
        self._shared.on_end(self)

    def _start_handler(self) -> GuardedCoroutine:
        """Create the handler's coroutine, start its timer, and return an awaitable that runs it."""
        services = self._shared.services
        task, name = self.fields, self.fields.handler
        self.call = call = services.find_call(self.row, name, task.kind)
        if not call.is_async:
            raise InvalidCall(f"handler {name!r} is not a coroutine function, but the node sent it to an event loop")
        args, kwargs = call.arguments(task.arguments, self._make_context)
        if self.interrupted is not None:
            raise asyncio.CancelledError
        if task.lease or task.expires_ms:  # a lease is the node's time-limited right to run the task
            services.admit(self.row, task.lease, task.expires_ms)  # raises if the lease or the task has expired
        call.sampler.runs_until_sample -= 1
        coroutine = wrapped(call, [task], self._make_context)(*args, **kwargs)
        if call.timeout_s is not None:
            event_loop = asyncio.get_running_loop()
            self._timer = event_loop.call_later(call.timeout_s, self._shared.on_timeout, self)
        self._is_in_handler = True
        if call.sampler.runs_until_sample > 0:  # this run is not measured
            return GuardedCoroutine(coroutine, services.fork_guard)
        self._measured = MeasuredCoroutine(coroutine, services.fork_guard, self._shared.clocks)
        return self._measured

    def _make_context(self) -> Context:
        """Create the task's context. This is called only if the handler or a hook takes one.

        A context forms a reference cycle, so creating one for every task would add work for the garbage collector.
        """
        if self._context is None:
            assert self.call is not None
            self._context = self._shared.services.task_context(
                self.number, self.fields, self.call, lambda: self.interrupted is not None
            )
        return self._context.make()

    def _measure(self, measured: MeasuredCoroutine) -> Sample:
        """Build the run's `Sample`, and let the handler's `sampler` choose the next run to measure."""
        assert self.call is not None
        ran_alone = self.started_count_if_alone == self._shared.inbox.started_count
        sample = Sample(
            wall_s=measured.wall_s,
            cpu_s=measured.cpu_s,
            blocked_s=max(0.0, measured.wall_s - measured.cpu_s - measured.run_queue_s),
            run_queue_s=measured.run_queue_s,
            io_s=0.0 if self._context is None else min(self._context.io_s, measured.wall_s),
            step_s=measured.longest_s,
            exact=ran_alone,
        )
        self.call.sampler.add_sample(sample, time.monotonic())
        return sample

    def send_result(self) -> None:
        """Add the return value or the exception to the results that are sent to the node."""
        results, sample, output = self._shared.services.results, self._sample, self.capture.take()
        if self._error is None:
            results.succeed(self.number, self.fields, self._value, sample, output)
        else:
            interrupt = self.interrupted if isinstance(self._error, asyncio.CancelledError) else None
            results.fail(self.number, self.fields, self.call, self._error, interrupt, sample, output)


class GuardedCoroutine:
    """An awaitable that runs a coroutine without measuring it.

    If the coroutine calls `fork`, the child process exits at the end of that step, so that it cannot act as the worker.
    """

    __slots__ = ("_coroutine", "_fork_guard")

    def __init__(self, coroutine: Coroutine[Any, Any, Any], fork_guard: ForkGuard) -> None:
        self._coroutine = coroutine
        self._fork_guard = fork_guard

    def __await__(self) -> Generator[Any, Any, Any]:
        return self

    def __iter__(self) -> GuardedCoroutine:
        return self

    def __next__(self) -> Any:
        try:
            return self._coroutine.send(None)
        finally:
            if self._fork_guard.is_child:
                self._fork_guard.exit_child()

    def send(self, value: Any) -> Any:
        return self._step(self._coroutine.send, value)

    def throw(self, *error: Any) -> Any:
        return self._step(self._coroutine.throw, *error)

    def close(self) -> None:
        self._coroutine.close()

    def _step(self, step: Callable[..., Any], *args: Any) -> Any:
        try:
            return step(*args)
        finally:
            if self._fork_guard.is_child:
                self._fork_guard.exit_child()


class MeasuredCoroutine(GuardedCoroutine):
    """A wrapper that also reads the clocks around each step.

    `wall_s` is the time from the start of the first step to the end of the last. `longest_s` is the longest step,
    excluding its wait for a core. `cpu_s` and `run_queue_s` (the wait for a core) are sums over all steps.
    """

    __slots__ = ("_clocks", "_started_s", "cpu_s", "longest_s", "run_queue_s", "wall_s")

    def __init__(self, coroutine: Coroutine[Any, Any, Any], fork_guard: ForkGuard, clocks: ThreadClocks) -> None:
        super().__init__(coroutine, fork_guard)
        self.cpu_s = 0.0
        self.run_queue_s = 0.0
        self.longest_s = 0.0
        self.wall_s = 0.0
        self._clocks = clocks
        self._started_s: float | None = None

    def __next__(self) -> Any:
        return self._step(self._coroutine.send, None)

    def _step(self, step: Callable[..., Any], *args: Any) -> Any:
        start = self._clocks.begin()
        if self._started_s is None:
            self._started_s = start.wall_s
        try:
            return step(*args)
        finally:
            if self._fork_guard.is_child:
                self._fork_guard.exit_child()
            wall_s, cpu_s, run_queue_s = self._clocks.since(start)
            self.cpu_s += cpu_s
            self.run_queue_s += run_queue_s
            self.longest_s = max(self.longest_s, wall_s - run_queue_s)
            self.wall_s = start.wall_s + wall_s - self._started_s
