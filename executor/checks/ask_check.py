"""Calls a check and converts its return value or exception to a `CheckResult`.

An exception counts as unknown. `TimeLimitExceeded` and `TaskCancelled` propagate, because the worker handles them.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any

from quorate.executor.checks.answer import Check, CheckReturn, read_answer
from quorate.executor.checks.callback_check import CallbackCheck
from quorate.executor.checks.unknown_answer import unknown, without_secrets
from quorate.executor.handlers.context import Context
from quorate.executor.values.task import Answer, CheckResult


def ask(
    check: Check, context: Context, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
) -> CheckResult:
    """Call a check from synchronous code.

    An asynchronous check runs in a new event loop. This function sets no time limit; in a handler, `TimeLimitExceeded`
    and `TaskCancelled` propagate as usual.

    Args:
        check: The check. Use `as_check` to convert a plain function.
        context: The context of the task.
        args: The task's positional arguments.
        kwargs: The task's keyword arguments.

    Returns:
        The answer, with credentials removed from its reason. It is `Answer.UNKNOWN` if the check raises an exception.
    """
    try:
        returned = check(context, *args, **(kwargs or {}))
        if inspect.isawaitable(returned):
            returned = asyncio.run(_awaited(returned))
    except Exception as error:
        return unknown("the check failed", error)
    return _redacted(read_answer(returned))


async def ask_async(
    check: Check,
    context: Context,
    args: Sequence[Any] = (),
    kwargs: Mapping[str, Any] | None = None,
    *,
    timeout_s: float | None = None,
) -> CheckResult:
    """Call a check without blocking the event loop.

    A synchronous check runs in a thread, which is not interrupted when the time limit expires.

    Args:
        check: The check. Use `as_check` to convert a plain function.
        context: The context of the task.
        args: The task's positional arguments.
        kwargs: The task's keyword arguments.
        timeout_s: Time limit in seconds, or `None` for no limit.

    Returns:
        The answer, with credentials removed from its reason. It is `Answer.UNKNOWN` if the check raises an exception or
        times out.
    """
    deadline = asyncio.timeout(timeout_s)
    try:
        async with deadline:
            returned: CheckReturn | Awaitable[CheckReturn]
            if await _is_coroutine(check):
                returned = check(context, *args, **(kwargs or {}))
            else:
                returned = await asyncio.to_thread(check, context, *args, **(kwargs or {}))
            if inspect.isawaitable(returned):
                returned = await returned
    except Exception as error:
        if deadline.expired():
            return CheckResult(Answer.UNKNOWN, f"the check did not answer within {timeout_s} s")
        return unknown("the check failed", error)
    return _redacted(read_answer(returned))


def _redacted(result: CheckResult) -> CheckResult:
    return CheckResult(result.answer, without_secrets(result.why))


async def _is_coroutine(check: Check) -> bool:
    """Return whether the check is a coroutine function, which can be called on the event loop without a thread."""
    function: object = type(check).__call__
    if isinstance(check, CallbackCheck):
        function = await asyncio.to_thread(check.load)  # it may import a module
    return inspect.iscoroutinefunction(function)


async def _awaited(returned: Awaitable[CheckReturn]) -> CheckReturn:
    """Wrap any awaitable in a coroutine, which `asyncio.run` requires."""
    return await returned
