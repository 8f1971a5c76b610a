"""Hooks that run in a worker process: when it loads its modules, starts or stops, around runs, and after failures."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import Any, TypeVar

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.context import Context
from quorate.executor.handlers.failure import Failure
from quorate.executor.handlers.registry import qualified_name

H = TypeVar("H", bound=Callable[[], Any])
F = TypeVar("F", bound=Callable[[Failure], Any])
A = TypeVar("A", bound=Callable[[Context], Any])
Hook = TypeVar("Hook", bound=Callable[..., Any])

CHECK_VARIABLE = "QUORATE_IS_CHECKING"  # set for the workers of `quorate node --check`

_after_modules: dict[str, Callable[[], Any]] = {}
_around: dict[str, Callable[[Context], Any]] = {}
_failure: dict[str, Callable[[Failure], Any]] = {}
_start: dict[str, Callable[[], Any]] = {}
_stop: dict[str, Callable[[], Any]] = {}


def on_modules_loaded(function: H, /) -> H:
    """Register a function that each worker calls after importing its modules and before collecting their handlers.

    This is for libraries that can declare their handlers only when all modules are loaded.
    """
    return _add(_after_modules, "on_modules_loaded", function)


def is_checking() -> bool:
    """Return whether this worker loads its modules only for `quorate node --check`.

    A hook should then also raise for a problem that is not serious enough to keep a node from starting.
    """
    return CHECK_VARIABLE in os.environ


def on_worker_start(function: H, /) -> H:
    """Register a function that runs once in each worker process, before its first task.

    Use this decorator to create expensive resources that tasks share, such as a connection. Hooks run in the order of
    declaration. If one raises an exception, the worker accepts no tasks and the error is reported. A node may start
    dozens of workers, so load a model with the `setup` option of `handler` instead.

    Args:
        function: A function or coroutine function without parameters.

    Returns:
        The function, unchanged.

    Raises:
        HandlerError: `function` is not callable, or is a generator function.
    """
    return _add(_start, "on_worker_start", function)


def on_worker_stop(function: H, /) -> H:
    """Register a function that runs once when a worker process shuts down gracefully.

    Hooks run in reverse order of declaration. If one raises an exception, the error is reported and the others still
    run. A worker that is killed runs no stop hooks, so do not rely on them for correctness.

    Args:
        function: A function or coroutine function without parameters.

    Returns:
        The function, unchanged.

    Raises:
        HandlerError: `function` is not callable, or is a generator function.
    """
    return _add(_stop, "on_worker_stop", function)


def around_task(function: A, /) -> A:
    """Register a context manager that is entered around every run of every handler and check.

    ```python
    @around_task
    def close_session(context):
        try:
            yield
        finally:
            Session.remove()
    ```

    The hook runs in the handler's thread or coroutine, and the first one declared is the outermost. An exception from
    a hook fails the run. A hook cannot suppress the handler's exception. An asynchronous hook applies only to
    `async def` handlers.

    Args:
        function: A function that takes the run's `Context`, and either yields once or returns a context manager. For a
            batch, it receives the context of the first task.

    Returns:
        The function, unchanged.

    Raises:
        HandlerError: `function` is not callable, or is a coroutine function without `yield`.
    """
    if inspect.iscoroutinefunction(function):
        raise HandlerError(f"@around_task: {qualified_name(function)} has no yield; add one where the handler runs")
    hook: Any = function
    if inspect.isgeneratorfunction(function):
        hook = contextmanager(function)
    elif inspect.isasyncgenfunction(function):
        hook = asynccontextmanager(function)
    _add(_around, "around_task", hook)
    return function


def on_failure(function: F, /) -> F:
    """Register a function that is called after each failed run, for example to notify an error tracker.

    The hook is also called for runs that will be retried, but not for cancellations, `RetryLater` or arguments that do
    not match the handler's signature. It runs on a separate thread of a worker process, with a copy of the run's
    context variables, so it never delays tasks.

    Delivery is best effort. Each process queues up to 100 reports and drops further ones while the hook is slow or
    blocked. A process that is killed loses its queued reports.

    Args:
        function: A function or coroutine function that takes a `Failure`.

    Returns:
        The function, unchanged.

    Raises:
        HandlerError: `function` is not callable, or is a generator function.
    """
    return _add(_failure, "on_failure", function)


def load_hooks() -> Sequence[Callable[[], Any]]:
    """Return the `on_modules_loaded` hooks in order of declaration."""
    return tuple(_after_modules.values())


def around_hooks() -> Sequence[Callable[[Context], Any]]:
    """Return the `around_task` hooks in order of declaration. Each returns a context manager."""
    return tuple(_around.values())


def failure_hooks() -> Sequence[Callable[[Failure], Any]]:
    """Return the `on_failure` hooks in order of declaration."""
    return tuple(_failure.values())


def start_hooks() -> Sequence[Callable[[], Any]]:
    """Return the `on_worker_start` hooks in order of declaration."""
    return tuple(_start.values())


def stop_hooks() -> Sequence[Callable[[], Any]]:
    """Return the `on_worker_stop` hooks in reverse order of declaration."""
    return tuple(reversed(_stop.values()))


def _add(hooks: dict[str, Any], decorator: str, function: Hook) -> Hook:
    """Register a hook under its qualified name, so that reloading its module replaces it instead of adding a copy."""
    if not callable(function):
        raise HandlerError(f"@{decorator} must decorate a function, but {function!r} cannot be called")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise HandlerError(
            f"@{decorator} cannot decorate the generator {qualified_name(function)}, because its body would never "
            "run; use a function without yield"
        )
    hooks[qualified_name(function)] = function
    return function
