"""Wraps a run in an OpenTelemetry span, if its submit was traced and this process has loaded OpenTelemetry.

The handler modules are responsible for setting up an exporter.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import copy_context
from functools import partial
from typing import Any

from quorate.executor.handlers.guarantee import checked_handler
from quorate.executor.running.ipc.task_fields import TRACE
from quorate.executor.running.worker_process.calls import HandlerCall
from quorate.executor.values import traces


def traced(call: HandlerCall, task: Sequence[Any]) -> Callable[..., Any]:
    """Return the function of `call`, wrapped in a span if needed. `task` holds the fields of an `executor.Task`."""
    if not (task[TRACE] and traces.is_loaded()):
        return call.function
    return _within(call, partial(_span, task))


def traced_batch(call: HandlerCall, tasks: Sequence[Sequence[Any]]) -> Callable[..., Any]:
    """Return the function of a handler that takes many tasks per call, wrapped in a span for each traced task."""
    chosen = [task for task in tasks if task[TRACE]]
    if not (chosen and traces.is_loaded()):
        return call.function

    @contextmanager
    def spans() -> Iterator[None]:
        with ExitStack() as stack:
            for task in reversed(chosen):  # the first task's span becomes the current one
                stack.enter_context(_span(task))
            yield

    return _within(call, spans)


def _span(task: Sequence[Any]) -> AbstractContextManager[object]:
    _, key, attempt, name, *_, trace, _, _ = task
    # The task may be a check. `checked` then names its handler.
    checked = checked_handler(name)
    return traces.run_span(
        "run" if checked is None else "check",
        checked or name,
        trace,
        {
            "messaging.message.id": str(key),
            "messaging.client.id": f"{os.uname().nodename}-{os.getpid()}",
            "quorate.attempt": attempt,
        },
    )


def _within(call: HandlerCall, span: Callable[[], AbstractContextManager[object]]) -> Callable[..., Any]:
    """Return a function that calls the handler inside the context manager that `span` creates."""

    async def run_async(*args: Any, **kwargs: Any) -> Any:
        with span():
            return await call.function(*args, **kwargs)

    def run(*args: Any, **kwargs: Any) -> Any:
        with span():
            return call.function(*args, **kwargs)

    # Use a copy of the context, so that an interrupt while the span is closing cannot leave the next task inside it. A
    # coroutine already has its own context.
    return run_async if call.is_async else partial(copy_context().run, run)
