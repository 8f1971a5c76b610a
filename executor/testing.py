"""Run a handler or its check in a unit test, in the calling thread.

Arguments and return values are serialized as in a cluster, so a test finds values that cannot be sent. The handler gets
a real `Context`: its reports and output are recorded, and the time limit is enforced.

```python
from quorate import checks, testing

def test_thumbnail() -> None:
    ran = testing.run(thumbnail, "cat.png", width=64, key=7)
    assert ran.value == "cat-64.png"
    assert ran.progress[-1].done == 1

def test_the_check_finds_a_payment() -> None:
    testing.run(pay, "order-7", 100, key=7)
    assert testing.check(pay, "order-7", 100, key=7).answer is checks.Answer.DONE
```
"""

from __future__ import annotations

import inspect
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Literal, TypedDict, Unpack

from quorate.executor.errors import HandlerError, TimeLimitExceeded
from quorate.executor.handlers.annotated_parameters import encode_for
from quorate.executor.handlers.context import Context
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.registry import RegisteredHandler, qualified_name, registered
from quorate.executor.retries import ATTEMPTS_MAX
from quorate.executor.running.worker_process.call_here import call_here
from quorate.executor.running.worker_process.calls import HandlerCall, InvalidCall, require_finished
from quorate.executor.running.worker_process.check_call import check_as_handler
from quorate.executor.running.worker_process.reporting.batch_outcomes import batch_results
from quorate.executor.running.worker_process.reporting.meter import Meter
from quorate.executor.running.worker_process.reporting.output import Capture, Output
from quorate.executor.running.worker_process.reporting.task_log import TaskLog
from quorate.executor.running.worker_process.task_context import context_of
from quorate.executor.running.worker_process.wrapped_call import wrapped
from quorate.executor.values.annotations import signature_of
from quorate.executor.values.encoding.payload import decode_value, encode_value
from quorate.executor.values.run_log import encode_emitted
from quorate.executor.values.task import Answer, CheckResult, Progress, Sample, Task

_PRIORITIES = ("high", "normal", "low")


class ContextValues(TypedDict, total=False):
    """The values of a `Context` that a test can set. `Context` documents them."""

    key: int
    attempt: int
    kind: str
    tenant: str
    priority: Literal["high", "normal", "low"]
    after: Sequence[int]
    tags: Sequence[str]
    metadata: bytes
    trace: str
    lost_attempts: int
    is_last_attempt: bool
    cancelled: bool
    stopping: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Ran:
    """The result of `run`.

    Attributes:
        value: The return value after serialization, as a client would receive it.
        progress: Every progress report, including those that a worker would drop because they are too frequent.
        output: The last part of the text that the handler printed and logged.
        sample: Time and memory measurements of the run.
        cost: The last value passed to `Context.correct_cost`, or `None`.
        emitted: The values passed to `Context.emit`, after serialization.
    """

    value: Any
    progress: tuple[Progress, ...]
    output: str
    sample: Sample
    cost: int | None = None
    emitted: tuple[Any, ...] = ()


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
    """Run a handler once in the calling thread, with a real `Context` and without retries.

    Any exception that the handler raises propagates to the caller. A batch handler receives a batch of one call, and an
    exception that it returns for that call is raised.

    Any other keyword of `ContextValues`, such as `tenant`, sets that value of the context, unless the handler accepts
    an argument of that name. Use `with_context` to pass both.

    Args:
        function: The handler, or any other function or coroutine function.
        *args: Positional arguments for the handler.
        key: Value of `context.key`.
        attempt: Value of `context.attempt`.
        kind: Value of `context.kind`.
        timeout_s: Time limit in seconds. Defaults to the handler's `timeout_s`.
        **kwargs: Keyword arguments for the handler.

    Returns:
        The return value, progress reports, emitted values, output and measurements.

    Raises:
        TimeLimitExceeded: The handler exceeded the time limit.
        PayloadError: The arguments or the return value cannot be encoded.
        TypeError: The arguments do not match the handler's signature, or cannot be converted to its types.
        HandlerError: The handler returned unfinished work, such as a list of coroutines, or a batch handler did not
            return one result.
    """
    values = _take_context_values(function, kwargs)
    return _run(function, args, kwargs, {"key": key, "attempt": attempt, "kind": kind, **values}, timeout_s)


def _run(
    function: Callable[..., Any],
    args: tuple[object, ...],
    kwargs: dict[str, object],
    values: Mapping[str, Any],
    timeout_s: float | None,
) -> Ran:
    registration = _registered(function)
    call = HandlerCall(registration, registration.declaration.name)
    key = values["key"]
    reports: list[Progress] = []
    emitted: list[bytes] = []
    costs: list[int | None] = [None]
    context = _context(
        call,
        values,
        report=lambda done, total, note: reports.append(Progress(seq=0, key=key, done=done, total=total, note=note)),
        report_cost=costs.append,
        emit=lambda value: emitted.append(encode_emitted(value)),
    )
    try:
        encoded = encode_for(function, args, kwargs)
        if call.batch is None:
            positional, named = call.arguments(encoded, lambda: context)
        else:
            positional, named = [[call.batch_item(encoded, context)]], {}
    except InvalidCall as invalid:
        raise TypeError(str(invalid)) from None
    limit_s = timeout_s if timeout_s is not None else call.timeout_s
    capture, meter = Capture(), Meter(is_alone=True)
    try:
        with _capturing_output(capture):
            meter.begin()
            try:
                value = call_here(call, wrapped(call, (), lambda: context), limit_s, positional, named)
            finally:
                sample = meter.end(io_s=context.io_s)
    finally:
        meter.close()
    try:
        if call.batch is not None:
            [value] = batch_results(call.handler, value, 1)
            if isinstance(value, BaseException):
                raise value
        require_finished(call.handler, value)
    except InvalidCall as unfinished:
        raise HandlerError(str(unfinished)) from None
    return Ran(
        value=decode_value(encode_value(value)),
        progress=tuple(reports),
        output=capture.take() or "",
        sample=sample,
        cost=costs[-1],
        emitted=tuple(map(decode_value, emitted)),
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
    """Call a handler's check in the calling thread, as a node would after a crash.

    Other values of the context, such as `tenant`, are set as for `run`.

    Args:
        function: The handler whose check is called.
        *args: The task's positional arguments.
        key: Value of `context.key`.
        attempt: Value of `context.attempt`. The default is 2, as after a crash during the first attempt.
        kind: Value of `context.kind`.
        timeout_s: Time limit in seconds. Defaults to the handler's `check_timeout_s`.
        **kwargs: The task's keyword arguments.

    Returns:
        The check's answer and reason. The answer is `Answer.UNKNOWN` if the check raises an exception or times out.

    Raises:
        HandlerError: The handler has no check.
        PayloadError: The arguments cannot be encoded.
    """
    values = _take_context_values(function, kwargs)
    return _check(function, args, kwargs, {"key": key, "attempt": attempt, "kind": kind, **values}, timeout_s)


def _check(
    function: Callable[..., Any],
    args: tuple[object, ...],
    kwargs: dict[str, object],
    values: Mapping[str, Any],
    timeout_s: float | None,
) -> CheckResult:
    registration = check_as_handler(_registered(function))
    if registration is None:
        name = getattr(function, "__name__", function)
        raise HandlerError(f"handler {name!r} has no check; add one with @handler(check=...)")
    call = HandlerCall(registration, registration.declaration.name)
    context = _context(call, values)
    try:
        positional, named = call.arguments(encode_for(function, args, kwargs), lambda: context)
    except InvalidCall as invalid:
        return CheckResult(Answer.UNKNOWN, str(invalid))
    limit_s = timeout_s if timeout_s is not None else call.timeout_s
    try:
        answer, why = call_here(call, wrapped(call, (), lambda: context), limit_s, positional, named)
    except TimeLimitExceeded:
        return CheckResult(Answer.UNKNOWN, f"the check did not answer within {limit_s:g} s")
    return CheckResult(Answer(answer), why)


def with_context(**values: Unpack[ContextValues]) -> ContextRunner:
    """Return a runner that sets values of the context, keeping them separate from the handler's arguments.

    ```python
    testing.with_context(tenant="acme", key=7).run(move_account, tenant="globex", key="eu")
    ```

    Args:
        **values: The values of the context. The others have the defaults of `run` and `check`.

    Returns:
        A `ContextRunner` with the methods `run` and `check`. It can be reused.

    Raises:
        TypeError: A keyword is not one of `ContextValues`.
    """
    if unknown := values.keys() - ContextValues.__annotations__.keys():
        known = ", ".join(ContextValues.__annotations__)
        raise TypeError(f"with_context cannot set {min(unknown)!r}; use one of {known}")
    return ContextRunner(values)


class ContextRunner:
    """Runs handlers and checks with the values that were passed to `with_context`."""

    def __init__(self, values: ContextValues) -> None:
        self._values = values

    def run(self, function: Callable[..., Any], /, *args: object, **kwargs: object) -> Ran:
        """Run a handler once, as `testing.run` does. All keywords go to the handler."""
        return _run(function, args, kwargs, {"key": 1, "attempt": 1, **self._values}, None)

    def check(self, function: Callable[..., Any], /, *args: object, **kwargs: object) -> CheckResult:
        """Call a handler's check, as `testing.check` does. All keywords are the task's arguments."""
        return _check(function, args, kwargs, {"key": 1, "attempt": 2, **self._values}, None)


def _take_context_values(function: Callable[..., Any], kwargs: dict[str, object]) -> dict[str, object]:
    """Remove and return the keywords that name a value of the context and that the handler does not accept."""
    registration = _registered(function)
    if registration.signature is None or registration.declaration.batch is not None:
        return {}
    parameters = registration.signature.parameters.values()
    if any(each.kind is each.VAR_KEYWORD for each in parameters):
        return {}
    accepted = {each.name for each in parameters if each.kind in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY)}
    return {name: kwargs.pop(name) for name in (kwargs.keys() & ContextValues.__annotations__.keys()) - accepted}


def _context(call: HandlerCall, values: Mapping[str, Any], **callbacks: Any) -> Context:
    """Return the context that a worker would create, with these `ContextValues`. `key` and `attempt` are required."""
    rest = dict(values)
    if rest.get("priority", "normal") not in _PRIORITIES:
        raise ValueError(f"priority is {rest['priority']!r}; use one of {', '.join(_PRIORITIES)}")
    is_cancelled, is_stopping = rest.pop("cancelled", False), rest.pop("stopping", False)
    task = Task(
        seq=0,
        key=rest["key"],
        attempt=rest["attempt"],
        handler=call.handler,
        arguments=b"",
        trace=rest.pop("trace", ""),
        answered=max(0, rest["attempt"] - 1 - rest.get("lost_attempts", 0)),
        failures=ATTEMPTS_MAX if call.registered.declaration.guarantee is Guarantee.AT_MOST_ONCE else None,
    )
    context = context_of(
        task, call.retry, is_cancelled=lambda: is_cancelled, is_stopping=lambda: is_stopping, **callbacks
    )
    for name, value in rest.items():
        setattr(context, name, tuple(value) if isinstance(getattr(context, name), tuple) else value)
    return context


def _registered(function: Callable[..., Any]) -> RegisteredHandler:
    """Return the function's `@handler` registration, or a default one if it has none."""
    for each in registered().values():
        if qualified_name(each.function) == qualified_name(function):
            is_async = inspect.iscoroutinefunction(function)  # a decorator above @handler may change it
            return replace(each, function=function, declaration=replace(each.declaration, is_async=is_async))
    declaration = Handler(
        name=getattr(function, "__name__", "function"), is_async=inspect.iscoroutinefunction(function)
    )
    return RegisteredHandler(declaration=declaration, function=function, signature=signature_of(function))


@contextmanager
def _capturing_output(capture: Capture) -> Iterator[None]:
    """Redirect `sys.stdout`, `sys.stderr` and log records to `capture`."""
    output = Output()
    output.process_capture = capture  # applies to all threads
    log = TaskLog(output)
    output.install()
    logging.getLogger().addHandler(log)
    try:
        yield
    finally:
        output.remove()
        logging.getLogger().removeHandler(log)
