"""The simplest form of worker process: it runs one task at a time, on the main thread.

The main thread receives a list of numbered tasks, calls their handlers in order, and buffers the results. A handler
that is declared as a batch handler gets the whole list in one call instead.

Before each call, the main thread records the task in the slot table, from which the node can tell which task caused a
crash. Except in a batch, this form uses only row 0.

The side thread carries out the node's commands. It can recall a task that has not started, so that the task runs
elsewhere. It can also interrupt the running task, by having an exception raised in it. The side thread does both under
the lock that the main thread takes to start a task, so each task is either run or recalled, never both and never
neither.

An interrupted task keeps the process until the threads that it has started have ended. If they do not, the node kills
the process after a timeout or a shutdown, and the process exits by itself after a cancellation.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import threading
import time
from collections.abc import Awaitable, Iterator, Sequence
from contextvars import copy_context
from typing import Any

from quorate.executor.errors import ShutdownInterrupt, TaskCancelled
from quorate.executor.running.waiting import set_wait_listener
from quorate.executor.running.worker_process.calls import HandlerCall, Interrupt
from quorate.executor.running.worker_process.forms.batch_run import BatchRun
from quorate.executor.running.worker_process.forms.main_thread_interrupt import (
    INTERRUPTED,
    INTERRUPTS,
    MainThreadInterrupt,
)
from quorate.executor.running.worker_process.lazy_results import set_awaitable_runner
from quorate.executor.running.worker_process.reporting.batch_outcomes import batch_results
from quorate.executor.running.worker_process.reporting.meter import Meter
from quorate.executor.running.worker_process.reporting.result_sender import ABANDON_S, FLUSH_BYTES
from quorate.executor.running.worker_process.services import WorkerServices, variables_for
from quorate.executor.running.worker_process.wrapped_call import wrapped
from quorate.executor.values.current_task import CURRENT_TASK
from quorate.executor.values.encoding.payload import NO_ARGUMENTS
from quorate.executor.values.task import Sample, Task

FLUSH_S = 0.002  # between tasks, buffered results are sent at this interval
TIMEOUT_TICK_S = 0.05  # maximum delay in enforcing the timeout of a foreign (such as Java or C) handler
IDLE_TICK_S = 0.5


class ProcessForm:
    """Runs tasks on the main thread. The side thread calls `recall`, `cancel`, `resize` and `tick`."""

    blocking_task = 0  # always 0, because the node detects a hanging task through the slot table

    def __init__(self, services: WorkerServices) -> None:
        self._services = services
        self._results = services.results
        # Its `running` and `interrupted` attributes are task numbers, where 0 means no task.
        self._interrupt = MainThreadInterrupt()
        services.fork_guard.on_fork.append(self._interrupt.close)
        self._capture = services.output.capture()
        self._meter = Meter(is_alone=True)
        self._lock = threading.Lock()
        self._recalled: set[int] = set()
        self._has_tasks = False
        self._last_started = 0  # the highest task number that has started
        self._current: HandlerCall | None = None
        self._variables = copy_context()  # the context variables of the current run
        self._batch: BatchRun | None = None
        self._is_batch_stopped = False  # by a shutdown
        self._sample: Sample | None = None  # the measurement of the current task, until it is reported
        self._loop: asyncio.AbstractEventLoop | None = None
        # Tell the node when a handler waits for other tasks, so that it can use the slot in the meantime.
        set_wait_listener(lambda is_waiting: services.side_thread.post(["waits", self._interrupt.running, is_waiting]))
        # If a synchronous handler returns an awaitable, run that in this worker's loop.
        set_awaitable_runner(lambda awaitable: self.wait_for(self._interruptible(awaitable)))

    def serve(self) -> None:
        """Run tasks until the input is closed."""
        for first_number, tasks in self._services.receive():
            self._has_tasks = True
            self._run(first_number, tasks)
            self._has_tasks = False
        self._results.flush_and_wait()

    def wait_for(self, awaitable: Awaitable[Any]) -> Any:
        """Run an awaitable to completion. Hooks and handlers share one loop, so they can share connections."""
        if self._loop is None:
            self._loop = asyncio.new_event_loop()
            asyncio.set_event_loop(self._loop)
        task = asyncio.ensure_future(awaitable, loop=self._loop)
        try:
            return self._loop.run_until_complete(task)
        finally:
            if not task.done():  # an interrupt was raised in the loop, outside the coroutine
                task.cancel()
                with contextlib.suppress(BaseException):
                    self._loop.run_until_complete(task)

    @property
    def tick_interval_s(self) -> float:
        return TIMEOUT_TICK_S if self._interrupt.has_foreign_deadline else IDLE_TICK_S

    @property
    def is_idle(self) -> bool:
        return not self._has_tasks

    def recall(self, numbers: list[int]) -> list[int]:
        """Withdraw those of the given tasks that have not started, and return their numbers."""
        with self._lock:
            recalled = [number for number in numbers if number > self._last_started]
            self._recalled.update(recalled)
        self._results.flush()  # the current task may be slow, so do not hold back earlier results
        return recalled

    def cancel(self, number: int, why: Interrupt) -> None:
        """Interrupt a running task. Cancellations interrupt a batch only once they cover all of its tasks."""
        with self._lock:
            if self._batch is None:
                self._interrupt.cancel(number, why)
                return
            if why is TaskCancelled:
                self._batch.cancel(number)
            else:
                self._is_batch_stopped = True
            if self._interrupt.running and (self._is_batch_stopped or self._batch.is_cancelled):
                self._interrupt.cancel(self._interrupt.running, why)

    def resize(self, slots: int) -> None:
        """Do nothing, because this form always has one slot."""

    def tick(self, now_s: float) -> None:
        """Send buffered results, and enforce the timeout of a foreign handler, which cannot receive exceptions."""
        with self._lock:
            self._interrupt.tick(now_s)
        self._results.flush()

    def _run(self, first: int, tasks: list[Task]) -> None:
        """Run tasks that were received together. They are numbered consecutively, starting at `first`.

        An interrupt can be raised just before a handler starts or just after it ends, and so escape from `_run_each`.
        It is then reported as that task's failure, and the remaining tasks still run.
        """
        waiting = enumerate(tasks, first)
        self._services.output.process_capture = self._capture  # captures the output of all threads
        while True:
            try:
                self._run_each(waiting)
                break
            except INTERRUPTS as error:
                self._report_failure(self._last_started, tasks[self._last_started - first], error)
        self._services.output.process_capture = None
        self._capture.take()  # discard output that was written after the last task was reported
        self._results.flush()

    def _run_each(self, waiting: Iterator[tuple[int, Task]]) -> None:
        """Run the tasks in order, and buffer the outcome of each.

        An empty task costs only microseconds here, so for speed the steps are not split into methods, and attributes
        are bound to locals.
        """
        services, results, interrupt, lock = self._services, self._results, self._interrupt, self._lock
        slot_numbers, slot_starts, capture = services.slot_table.numbers, services.slot_table.starts, self._capture
        leases, fork_guard, recalled = services.leases, services.fork_guard, self._recalled
        done_numbers, monotonic = results.done, time.monotonic
        last_handler = last_kind = None
        call: HandlerCall | None = None
        flushed_s = monotonic()
        for number, task in waiting:
            now_s = monotonic()
            if now_s - flushed_s > FLUSH_S or results.unsent_bytes > FLUSH_BYTES:
                results.flush()  # between tasks, so that no interrupt can split a frame
                flushed_s = now_s = monotonic()

            # Skip the task if it was recalled. Otherwise record it as running, for the side thread and for the node.
            with lock:
                if recalled and number in recalled:
                    recalled.discard(number)
                    continue
                self._last_started = interrupt.running = number
            capture.task, capture.number = task, number
            handler, kind, lease = task.handler, task.kind, task.lease
            self._variables = variables = variables_for(task)
            slot_numbers[0] = number
            slot_starts[0] = now_s  # from here on, a crash is attributed to this task
            try:
                # Look up the function, unless the previous task had the same handler and kind.
                if call is None or handler != last_handler or kind != last_kind:
                    self._current = call = None  # so that a failed lookup is not reported with the previous handler
                    self._current = call = services.find_call(0, handler, kind)
                    if call.batch is not None:
                        self._variables.run(self._run_batch, call, (number, task), waiting)
                        return
                    last_handler, last_kind = handler, kind
                if lease or task.expires_ms:  # a lease is the node's time-limited right to run the task
                    services.admit(0, lease, task.expires_ms)  # raises if the lease or the task has expired

                # Only some runs of a fast handler are measured.
                sampler = call.sampler
                sampler.runs_until_sample -= 1
                # A plain handler is synchronous and has no context and no timeout. Call it directly, unless this run is
                # measured or traced, or an earlier task's timeout timer must still be cleared.
                if call.is_plain and sampler.runs_until_sample > 0 and not (task.trace or interrupt.is_timer_set):
                    arguments = task.arguments
                    is_empty = arguments == NO_ARGUMENTS
                    value = variables.run(call.function) if is_empty else variables.run(call.call_plain, arguments)
                else:
                    value = variables.run(self._call, call, number, task, is_measured=sampler.runs_until_sample <= 0)
                if fork_guard.is_child:  # the handler called `fork`, and this is the child
                    fork_guard.exit_child()  # before touching any shared state

                # Record that no task is running, and buffer the result.
                slot_starts[0] = 0.0
                interrupt.running = 0
                if lease:
                    leases.leave(0)
                if value is None and not capture.text:  # no result and no output, so the task's number is enough
                    if self._sample is not None:
                        results.samples.append([number, *self._sample])
                        self._sample = None
                    done_numbers.append(number)
                else:
                    sample, self._sample = self._sample, None
                    variables.run(results.succeed, number, task, value, sample, capture.take())
            except BaseException as error:
                if fork_guard.is_child:
                    fork_guard.exit_child()  # before touching any shared state
                interrupt.running = 0
                self._report_failure(number, task, error)

    def _call(self, call: HandlerCall, number: int, task: Task, *, is_measured: bool) -> Any:
        """Call a handler that needs a context, a timeout, a trace span, an event loop or a measurement."""
        interrupt, fork_guard = self._interrupt, self._services.fork_guard
        context = self._services.task_context(number, task, call, lambda: interrupt.interrupted == number)
        args, kwargs = call.bind(context)
        function = wrapped(call, [task], context.make)
        if is_measured:
            self._meter.begin()
        try:
            interrupt.set_timeout(call.timeout_s, call.interrupt_foreign)
            if call.is_async:
                return self.wait_for(self._interruptible(function(*args, **kwargs)))
            return function(*args, **kwargs)
        finally:
            if fork_guard.is_child:
                fork_guard.exit_child()
            if is_measured:
                self._sample = self._meter.end(io_s=context.io_s)
                call.sampler.add_sample(self._sample, time.monotonic())
            context.end()

    def _run_batch(self, call: HandlerCall, first: tuple[int, Task], others: Iterator[tuple[int, Task]]) -> None:
        """Run the tasks that were sent together in one call of a batch handler.

        `first` and each of `others` is a `(number, task)` pair.
        """
        interrupt, fork_guard = self._interrupt, self._services.fork_guard
        with self._lock:
            interrupt.running = 0
            self._is_batch_stopped = False
            tasks = [first, *others]
            remaining = [(number, task) for number, task in tasks if number not in self._recalled]
            batch = self._batch = BatchRun(self._services, call, remaining)
            self._recalled.difference_update(number for number, _ in tasks)
            self._last_started, _ = tasks[-1]
        first_number, _ = first
        # Task numbers only increase, so an interrupted task belongs to this batch if its number is high enough.
        items = batch.begin(is_interrupted=lambda: interrupt.interrupted >= first_number)
        # `items` has an entry for each task that may start. `begin` has already reported the other tasks as failed.
        if items:
            # Interrupts and output belong to a single task, so the batch's first task represents the whole call.
            number = next(iter(batch.members))
            self._capture.task, self._capture.number = batch.members[number].fields, number
            CURRENT_TASK.set(self._capture.task)
            function = wrapped(call, [member.fields for member in batch.members.values()], batch.members[number].make)
            outcome: Sequence[object] | BaseException
            self._meter.begin()
            try:
                try:
                    interrupt.running = number
                    if batch.is_cancelled or self._is_batch_stopped:
                        interrupt.cancel(number, ShutdownInterrupt if self._is_batch_stopped else TaskCancelled)
                    interrupt.set_timeout(call.timeout_s)
                    value = self.wait_for(self._interruptible(function(items))) if call.is_async else function(items)
                finally:
                    if fork_guard.is_child:
                        fork_guard.exit_child()  # before touching any shared state
                    interrupt.running = 0
                outcome = batch_results(call.handler, value, len(items))
            except BaseException as error:
                outcome = error
                if interrupt.interrupted == number:
                    self._await_stop({each: member.fields for each, member in batch.members.items()})
            sample, output = self._meter.end(io_s=batch.end()), self._capture.take()
            if isinstance(outcome, BaseException):
                is_interrupted = isinstance(outcome, INTERRUPTED) and interrupt.interrupted == number
                batch.raised(outcome, interrupt.why if is_interrupted else None, sample, output)
            else:
                batch.returned(outcome, sample, output)
        with self._lock:
            self._batch = None

    async def _interruptible(self, awaitable: Awaitable[Any]) -> Any:
        """Await the handler, and convert a cancellation by an interrupt into that interrupt's exception."""
        number = self._interrupt.running
        task: Any = asyncio.ensure_future(awaitable)
        self._interrupt.attach((asyncio.get_running_loop(), task))
        try:
            return await task
        except asyncio.CancelledError:
            if self._interrupt.interrupted == number:
                raise self._interrupt.why from None
            raise
        finally:
            self._interrupt.attach(None)

    def _report_failure(self, number: int, task: Task, error: BaseException) -> None:
        """Buffer a task's failure, with the reason for the interrupt if an interrupt caused `error`."""
        if self._interrupt.interrupted == number:
            self._await_stop({number: task})
        self._services.slot_table.starts[0] = 0.0
        self._services.leases.leave(0)
        is_interrupted = isinstance(error, INTERRUPTED) and self._interrupt.interrupted == number
        why_interrupted = self._interrupt.why if is_interrupted else None
        sample, self._sample = self._sample, None
        output = self._capture.take()
        # The `on_failure` hooks get the run's context variables.
        self._variables.run(self._results.fail, number, task, self._current, error, why_interrupted, sample, output)

    def _await_stop(self, tasks: dict[int, Task]) -> None:
        """Wait for the threads of an interrupted call, whose tasks are given by number."""
        why, first = self._interrupt.why, next(iter(tasks.values()))
        if not self._services.await_stop(first, ABANDON_S if why is TaskCancelled else math.inf):
            for number, task in tasks.items():
                self._results.abandon(number, task, self._current, why, "thread", self._capture.take())
            self._results.flush_and_wait()
            os._exit(0)
