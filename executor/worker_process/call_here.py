"""A handler called in this process, with its time limit: for tests of programs, and without a worker (shell).

In the main thread a timer's signal ends it, as in a worker. Where that cannot be (other threads, and Windows) a thread raises the exception
instead, at the next step of Python: code that waits for the system first comes back from there.
"""

from __future__ import annotations

import asyncio
import ctypes
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from types import FrameType
from typing import Any

from quorate.executor.context import Context
from quorate.executor.errors import AlreadyMarked, TaskCancelled, TimeLimitExceeded
from quorate.executor.handlers.outer_decorators import RunnableHandlers
from quorate.executor.task import Outcome, Status, Task
from quorate.executor.worker_process.calls import Calls, HandlerCall, ending, result_bytes
from quorate.executor.worker_process.lazy_results import in_new_loop
from quorate.executor.worker_process.traced_call import traced

LEAST_S = 0.001  # of a timer that was set before: 0 would switch it off
FAILURES = (
    Exception,
    SystemExit,
    TimeLimitExceeded,
    TaskCancelled,
    AlreadyMarked,
)  # an interrupt of the test itself passes


def run_here(task: Task) -> Outcome:
    """One run of a handler that was declared in this process, or of its check, to its end."""
    call: HandlerCall | None = None
    try:
        call, context = _begin(task)
        args, kwargs = call.arguments(task.arguments, lambda: context)
        value = result_bytes(call.handler, call_here(call, traced(call, task), call.timeout_s, args, kwargs))
    except FAILURES as error:
        return _failed(call, task, error)
    return Outcome(task.seq, task.key, Status.DONE, value)


async def run_in_loop(task: Task) -> Outcome:
    """The same for asyncio: a coroutine function is awaited in this loop, any other has a thread, as a handler is called without a loop."""
    call: HandlerCall | None = None
    try:
        call, context = _begin(task)
        if not call.is_async:
            return await asyncio.to_thread(run_here, task)
        args, kwargs = call.arguments(task.arguments, lambda: context)
        value = result_bytes(call.handler, await _limited(call, traced(call, task), call.timeout_s, args, kwargs))
    except FAILURES as error:
        return _failed(call, task, error)
    return Outcome(task.seq, task.key, Status.DONE, value)


def _begin(task: Task) -> tuple[HandlerCall, Context]:
    """Raises `UnknownHandler`."""
    lost = max(0, task.attempt - 1 - task.answered)
    context = Context(
        key=task.key,
        attempt=task.attempt,
        handler=task.handler,
        kind=task.kind,
        trace=task.trace,
        lost_attempts=lost,
        metadata=task.metadata,
    )
    return Calls(RunnableHandlers()).find(task.handler, task.kind), context


def _failed(call: HandlerCall | None, task: Task, error: BaseException) -> Outcome:
    why = type(error) if isinstance(error, (TimeLimitExceeded, TaskCancelled)) else None
    status, text, trace, fault = ending(task.handler, call, error, task.arguments, why)
    return Outcome(task.seq, task.key, status, error=text, traceback=trace, fault=fault)


def call_here(
    call: HandlerCall,
    function: Callable[..., Any],
    limit_s: float | None,
    args: Sequence[Any],
    kwargs: Mapping[str, Any],
) -> Any:
    """What `function` returns; a coroutine is run to its end. Raises what it raises, and TimeLimitExceeded."""
    if call.is_async:
        return in_new_loop(_limited(call, function, limit_s, args, kwargs))
    with _interrupted_after(limit_s, call.handler):
        return function(*args, **kwargs)


async def _limited(
    call: HandlerCall,
    function: Callable[..., Any],
    limit_s: float | None,
    args: Sequence[Any],
    kwargs: Mapping[str, Any],
) -> Any:
    """Its time over, a coroutine is cancelled, as in a worker."""
    limit = asyncio.timeout(limit_s)
    try:
        async with limit:
            return await function(*args, **kwargs)
    except TimeoutError:
        if limit.expired() and limit_s is not None:
            raise _over(call.handler, limit_s) from None
        raise


def _over(name: str, limit_s: float) -> TimeLimitExceeded:
    return TimeLimitExceeded(f"handler {name!r} ran longer than its timeout_s of {limit_s:g}")


@contextmanager
def _interrupted_after(limit_s: float | None, name: str) -> Iterator[None]:
    if limit_s is None:
        yield
        return
    has_timer = hasattr(signal, "setitimer") and threading.current_thread() is threading.main_thread()
    try:
        with (_by_signal if has_timer else _by_thread)(limit_s):
            yield
    except TimeLimitExceeded as error:
        raise (error if error.args else _over(name, limit_s)) from None


@contextmanager
def _by_signal(limit_s: float) -> Iterator[None]:
    """The timer that was set before, as by a limit of the test itself, goes on afterwards."""

    def interrupt(number: int, frame: FrameType | None) -> None:
        raise TimeLimitExceeded

    handler = signal.signal(signal.SIGALRM, interrupt)
    began_s = time.monotonic()
    left_s, again_s = signal.setitimer(signal.ITIMER_REAL, limit_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, handler)
        if left_s:
            signal.setitimer(signal.ITIMER_REAL, max(left_s - (time.monotonic() - began_s), LEAST_S), again_s)


@contextmanager
def _by_thread(limit_s: float) -> Iterator[None]:
    thread, lock, is_open, has_struck = threading.get_ident(), threading.Lock(), True, False

    def strike() -> None:
        nonlocal has_struck
        with lock:
            if is_open:
                has_struck = True
                raise_in(thread, TimeLimitExceeded)

    timer = threading.Timer(limit_s, strike)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        with lock:
            is_open = False
            if has_struck:
                raise_in(thread, None)
        timer.cancel()


def raise_in(thread: int, why: type[BaseException] | None) -> None:
    """Raises `why` in the thread of this number at its next step; None takes back what has not been raised yet."""
    ctypes.pythonapi.PyThreadState_SetAsyncExc(
        ctypes.c_ulong(thread), ctypes.py_object(why) if why is not None else None
    )
