"""Wraps a check as a handler that takes the task's arguments and context, and returns the answer and reason.

Timeouts and cancellations propagate, as in any handler. Every other return value or exception becomes an answer.

As a handler, a check can be scheduled and run like any task.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from quorate.executor.handlers.context import Context
from quorate.executor.handlers.registry import RegisteredHandler


def check_as_handler(registered: RegisteredHandler) -> RegisteredHandler | None:
    """Return the handler's check as a separate handler, or `None` if it has no check."""
    declaration, check, foreign = registered.declaration.check_handler(), registered.check, registered.foreign
    # A foreign handler, such as one in Java or C, brings a check that is already wrapped.
    if declaration is not None and foreign is not None and foreign.check is not None:
        return replace(registered, declaration=declaration, function=foreign.check)
    if declaration is None or check is None:
        return None
    from quorate.executor.checks.ask_check import ask, ask_async  # already loaded when the check was declared

    name = registered.declaration.name

    def run(*args: Any, context: Context, **kwargs: Any) -> tuple[str, str]:
        context.handler = name  # the name of the task's handler, not of its check
        answer, why = ask(check, context, args, kwargs)
        return answer.value, why

    async def run_async(*args: Any, context: Context, **kwargs: Any) -> tuple[str, str]:
        context.handler = name
        answer, why = await ask_async(check, context, args, kwargs)
        return answer.value, why

    function: Callable[..., Any] = run_async if declaration.is_async else run
    return RegisteredHandler(declaration=declaration, function=function, checked=registered)
