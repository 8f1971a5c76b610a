"""Runs a handler in the current process, with its time limit, for application tests that have no workers.

In the main thread, a timer signal interrupts the handler, as in a worker. In other threads and on Windows, a timer
thread raises an asynchronous exception instead, which cannot interrupt a blocking system call.

A `HandlerCall` holds a handler's function and options, and decodes its arguments.
"""

from __future__ import annotations

import asyncio
import signal
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import copy_context
from functools import partial
from types import FrameType
from typing import Any

from quorate.executor.errors import AlreadyMarked, TaskCancelled, TimeLimitExceeded
from quorate.executor.handlers.context import Context
from quorate.executor.handlers.outer_decorators import RunnableHandlers
from quorate.executor.running.worker_process.calls import (
    CallResolver,
    HandlerCall,
    UnfinishedWork,
    describe_failure,
    result_bytes,
)
from quorate.executor.running.worker_process.forms.thread_interrupt import raise_in_thread, withdraw_interrupt
from quorate.executor.running.worker_process.lazy_results import awaited, in_new_loop
from quorate.executor.running.worker_process.log_here import LogReceiver, LogsHere
from quorate.executor.running.worker_process.reporting.batch_outcomes import batch_results, failed_call
from quorate.executor.running.worker_process.wrapped_call import wrapped
from quorate.executor.values.current_task import working_for
from quorate.executor.values.task import Outcome, Status, Task

TIMER_MIN_S = 0.001  # minimum delay when a previous timer is restored, because 0 would disable it
# The exceptions that become a task's outcome. KeyboardInterrupt and other interrupts of the test itself propagate.
FAILURES = (Exception, SystemExit, TimeLimitExceeded, TaskCancelled, AlreadyMarked)


def run_here(task: Task, on_log: LogReceiver) -> Outcome:
    """Run a task whose handler is declared in this process, and return its outcome. `on_log` receives its log."""
    call: HandlerCall | None = None
    logs = LogsHere([task], on_log)
    try:
        call = _find(task)
        context = logs.context(task, call.retry)
        args, kwargs = call.arguments(task.arguments, lambda: context)
        function = _wrapped(call, [task], context)
        with working_for(task), logs.capturing():
            value = result_bytes(call.handler, call_here(call, function, call.timeout_s, args, kwargs))
    except FAILURES as error:
        return logs.end([_failed(call, task, error)])[0]
    return logs.end([Outcome(task.seq, task.key, Status.DONE, value)])[0]


async def run_in_loop(task: Task, on_log: LogReceiver) -> Outcome:
    """Like `run_here`, but await a coroutine function in the current loop and run any other handler in a thread."""
    call: HandlerCall | None = None
    logs = LogsHere([task], on_log)
    try:
        call = _find(task)
        if not call.is_async:
            return await asyncio.to_thread(run_here, task, on_log)
        context = logs.context(task, call.retry)
        args, kwargs = call.arguments(task.arguments, lambda: context)
        function = partial(_wrapped(call, [task], context), *args, **kwargs)
        with working_for(task), logs.capturing():
            value = result_bytes(call.handler, await _await_with_timeout(call, function, call.timeout_s))
    except FAILURES as error:
        return logs.end([_failed(call, task, error)])[0]
    return logs.end([Outcome(task.seq, task.key, Status.DONE, value)])[0]


def run_batch_here(tasks: Sequence[Task], on_log: LogReceiver) -> list[Outcome]:
    """Run tasks of a batch handler that is declared in this process in one call, and return their outcomes."""
    call, logs = _find(tasks[0]), LogsHere(tasks, on_log)
    try:
        items = [call.batch_item(task.arguments, logs.context(task, call.retry)) for task in tasks]
        function = _wrapped(call, tasks, items[0].context)
        with working_for(tasks[0]), logs.capturing():
            outcomes = _batch_ended(call, tasks, call_here(call, function, call.timeout_s, [items], {}))
    except FAILURES as error:
        outcomes = _batch_failed(call, tasks, error)
    return logs.end(outcomes)


async def run_batch_in_loop(tasks: Sequence[Task], on_log: LogReceiver) -> list[Outcome]:
    """Like `run_batch_here`, but in the current loop or a thread, as `run_in_loop` does."""
    call, logs = _find(tasks[0]), LogsHere(tasks, on_log)
    if not call.is_async:
        return await asyncio.to_thread(run_batch_here, tasks, on_log)
    try:
        items = [call.batch_item(task.arguments, logs.context(task, call.retry)) for task in tasks]
        function = partial(_wrapped(call, tasks, items[0].context), items)
        with working_for(tasks[0]), logs.capturing():
            outcomes = _batch_ended(call, tasks, await _await_with_timeout(call, function, call.timeout_s))
    except FAILURES as error:
        outcomes = _batch_failed(call, tasks, error)
    return logs.end(outcomes)


def _batch_ended(call: HandlerCall, tasks: Sequence[Task], returned: object) -> list[Outcome]:
    """Return one outcome per task from the return value of a batch handler."""

    def outcome(task: Task, value: object) -> Outcome:
        if isinstance(value, BaseException):
            return _failed(call, task, value)
        try:
            return Outcome(task.seq, task.key, Status.DONE, result_bytes(call.handler, value))
        except UnfinishedWork as error:
            return _failed(call, task, error)

    return list(map(outcome, tasks, batch_results(call.handler, returned, len(tasks))))


def _batch_failed(call: HandlerCall, tasks: Sequence[Task], error: BaseException) -> list[Outcome]:
    """Return the same failure for every task, because the batch handler raised `error`."""
    interrupt = TimeLimitExceeded if isinstance(error, TimeLimitExceeded) else None
    failed = failed_call(call, error, interrupt, len(tasks))
    return [failed._replace(seq=task.seq, key=task.key) for task in tasks]


def _find(task: Task) -> HandlerCall:
    """Return the task's call. Raises `UnknownHandler`."""
    return CallResolver(RunnableHandlers()).find(task.handler, task.kind)


def _wrapped(call: HandlerCall, tasks: Sequence[Task], context: Context) -> Callable[..., Any]:
    return wrapped(call, tasks, lambda: context)


def _failed(call: HandlerCall | None, task: Task, error: BaseException) -> Outcome:
    interrupt = type(error) if isinstance(error, (TimeLimitExceeded, TaskCancelled)) else None
    status, text, trace, fault = describe_failure(task.handler, call, error, task.arguments, interrupt)
    return Outcome(task.seq, task.key, status, error=text, traceback=trace, fault=fault)


def call_here(
    call: HandlerCall,
    function: Callable[..., Any],
    limit_s: float | None,
    args: Sequence[Any],
    kwargs: Mapping[str, Any],
) -> Any:
    """Call `function`, running a coroutine to completion. Raises `TimeLimitExceeded` after `limit_s`."""
    if call.is_async:
        return _run_coroutine(_await_with_timeout(call, partial(function, *args, **kwargs), limit_s))
    with _interrupted_after(limit_s, call):
        return copy_context().run(function, *args, **kwargs)


def _run_coroutine(coroutine: Awaitable[Any]) -> Any:
    """Run a coroutine to completion from synchronous code.

    With Django, its `sync_to_async` calls must run in the calling thread, whose connection has the test's transaction.
    Django's `async_to_sync` does that, but it cannot be used in a thread that runs a loop.
    """

    if "django.db" in sys.modules and asyncio._get_running_loop() is None:
        # Use a copy of the context, because `async_to_sync` writes context variables back to its caller.
        return copy_context().run(sys.modules["asgiref.sync"].async_to_sync(awaited), coroutine)
    return in_new_loop(coroutine)


async def _await_with_timeout(call: HandlerCall, function: Callable[[], Any], limit_s: float | None) -> Any:
    """Await the handler and cancel it at its time limit, as a worker does."""
    limit = asyncio.timeout(limit_s)
    try:
        async with limit:
            return await function()
    except TimeoutError:
        if limit.expired() and limit_s is not None:
            raise _timeout_error(call, limit_s) from None
        raise


def _timeout_error(call: HandlerCall, limit_s: float) -> TimeLimitExceeded:
    return TimeLimitExceeded(f"handler {call.handler!r} ran longer than its timeout_s of {limit_s:g}")


@contextmanager
def _interrupted_after(limit_s: float | None, call: HandlerCall) -> Iterator[None]:
    """Raise `TimeLimitExceeded` in the `with` block after `limit_s`."""
    if limit_s is None:
        yield
        return
    has_timer = hasattr(signal, "setitimer") and threading.current_thread() is threading.main_thread()
    try:
        with (_timeout_by_signal if has_timer else _timeout_by_thread)(limit_s):
            yield
    except TimeLimitExceeded as error:
        # The timers raise the exception without a message, so add one.
        raise (error if error.args else _timeout_error(call, limit_s)) from None


@contextmanager
def _timeout_by_signal(limit_s: float) -> Iterator[None]:
    """Enforce the limit with SIGALRM, and afterward restore any previous timer, such as the test's own timeout."""

    def interrupt(number: int, frame: FrameType | None) -> None:
        raise TimeLimitExceeded

    handler = signal.signal(signal.SIGALRM, interrupt)
    started_s = time.monotonic()
    left_s, interval_s = signal.setitimer(signal.ITIMER_REAL, limit_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, handler)
        if left_s:
            signal.setitimer(signal.ITIMER_REAL, max(left_s - (time.monotonic() - started_s), TIMER_MIN_S), interval_s)


@contextmanager
def _timeout_by_thread(limit_s: float) -> Iterator[None]:
    """Enforce the limit with a timer thread. The lock keeps it from raising after the block has ended."""
    thread, lock, is_running, has_fired = threading.get_ident(), threading.Lock(), True, False

    def fire() -> None:
        nonlocal has_fired
        with lock:
            if is_running:
                has_fired = True
                raise_in_thread(thread, TimeLimitExceeded)

    timer = threading.Timer(limit_s, fire)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        with lock:
            is_running = False
            if has_fired:
                withdraw_interrupt()
        timer.cancel()
