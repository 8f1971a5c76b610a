"""Runs a handler in your own tests, at once and in this thread, as a worker would.

Arguments and return value go through the same bytes as in a cluster, so a test finds what cannot be sent. The context is real: progress is
recorded, `context.logger` and prints are kept, the time limit is kept. What the handler raises, `run` raises.

    from quorate.executor.testing import run

    def test_thumbnail() -> None:
        ran = run(thumbnail, "cat.png", width=64, key=7)
        assert ran.value == "cat-64.png"
        assert ran.progress[-1].done == 1

`check` asks the handler's check, as after a crash:

    def test_a_payment_that_was_made_is_found() -> None:
        run(pay, "order-7", 100, key=7)
        assert check(pay, "order-7", 100, key=7).answer is Answer.DONE
"""

from __future__ import annotations

import inspect
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from quorate.executor.context import Context
from quorate.executor.errors import HandlerError, TimeLimitExceeded
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.registry import RegisteredHandler, qualified_name, registered
from quorate.executor.payload import decode_value, encode_arguments, encode_value
from quorate.executor.task import Answer, CheckResult, Progress, Sample
from quorate.executor.worker_process.call_here import call_here
from quorate.executor.worker_process.calls import HandlerCall, InvalidCall, require_finished
from quorate.executor.worker_process.check_call import check_as_handler
from quorate.executor.worker_process.meter import Meter
from quorate.executor.worker_process.output import Capture, Output
from quorate.executor.worker_process.task_log import TaskLog


@dataclass(frozen=True, slots=True, kw_only=True)
class Ran:
    """What one run gave. `value`: as a client would get it. `progress`: every report, also those that would not leave a
    worker because they come too fast. `output`: the end of what was printed and logged."""

    value: Any
    progress: tuple[Progress, ...]
    output: str
    sample: Sample


def run(
    function: Callable[..., Any],
    /,
    *args: object,
    key: int = 1,
    attempt: int = 1,
    kind: str = "",
    timeout_s: float | None = None,
    **kwargs: object,
) -> Ran:
    """Runs `function(*args, **kwargs)` as a task; `timeout_s` None: the handler's own limit.

    Raises what the handler raises; TimeLimitExceeded when its time is over; PayloadError for arguments or a return value that cannot be
    sent; TypeError for arguments that do not fit.
    """
    found = _registered(function)
    call = HandlerCall(found, found.declaration.name)
    reports: list[Progress] = []
    context = Context(
        key=key,
        attempt=attempt,
        handler=call.handler,
        kind=kind,
        report=lambda done, total, note: reports.append(Progress(seq=0, key=key, done=done, total=total, note=note)),
    )
    try:
        positional, named = call.arguments(encode_arguments(args, kwargs), lambda: context)
    except InvalidCall as invalid:
        raise TypeError(str(invalid)) from None
    limit_s = timeout_s if timeout_s is not None else call.timeout_s
    capture, meter = Capture(), Meter(is_alone=True)
    try:
        with _kept(capture):
            meter.begin()
            try:
                value = call_here(call, call.function, limit_s, positional, named)
            finally:
                sample = meter.end(io_s=context.io_s)
    finally:
        meter.close()
    try:
        require_finished(call.handler, value)
    except InvalidCall as unfinished:
        raise HandlerError(str(unfinished)) from None
    return Ran(
        value=decode_value(encode_value(value)), progress=tuple(reports), output=capture.take() or "", sample=sample
    )


def check(
    function: Callable[..., Any],
    /,
    *args: object,
    key: int = 1,
    attempt: int = 2,
    kind: str = "",
    timeout_s: float | None = None,
    **kwargs: object,
) -> CheckResult:
    """Asks the check of the handler `function` about this task, in this thread; `timeout_s` None: its check_timeout_s.

    Whatever the check does, the answer is a result; too late is UNKNOWN. Raises HandlerError for a handler without a check.
    """
    found = check_as_handler(_registered(function))
    if found is None:
        name = getattr(function, "__name__", function)
        raise HandlerError(f"handler {name!r} has no check: give it one with @handler(check=...)")
    call = HandlerCall(found, found.declaration.name)
    context = Context(key=key, attempt=attempt, handler=call.handler, kind=kind)
    positional, named = call.arguments(encode_arguments(args, kwargs), lambda: context)
    limit_s = timeout_s if timeout_s is not None else call.timeout_s
    try:
        answer, why = call_here(call, call.function, limit_s, positional, named)
    except TimeLimitExceeded:
        return CheckResult(Answer.UNKNOWN, f"the check did not answer within {limit_s:g} s")
    return CheckResult(Answer(answer), why)


def _registered(function: Callable[..., Any]) -> RegisteredHandler:
    for each in registered().values():
        if qualified_name(each.function) == qualified_name(function):
            is_async = inspect.iscoroutinefunction(function)  # a decorator above @handler may change it
            return replace(each, function=function, declaration=replace(each.declaration, is_async=is_async))
    signature = inspect.signature(function)
    return RegisteredHandler(
        declaration=Handler(
            name=getattr(function, "__name__", "function"), is_async=inspect.iscoroutinefunction(function)
        ),
        function=function,
        signature=signature,
        wants_context="context" in signature.parameters,
    )


@contextmanager
def _kept(capture: Capture) -> Iterator[None]:
    output = Output()
    output.everywhere = capture
    log = TaskLog(output)
    output.install()
    logging.getLogger().addHandler(log)
    try:
        yield
    finally:
        output.remove()
        logging.getLogger().removeHandler(log)
