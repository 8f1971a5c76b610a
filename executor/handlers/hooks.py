"""Hooks that run in a worker process: when it loads its modules, starts or stops, around runs, and after failures."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Sequence
from contextlib import asynccontextmanager, contextmanager
from types import CodeType
from typing import Any, NamedTuple, TypeVar

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.context import Context
from quorate.executor.handlers.failure import Failure
from quorate.executor.handlers.registry import qualified_name

H = TypeVar("H", bound=Callable[[], Any])
F = TypeVar("F", bound=Callable[[Failure], Any])
A = TypeVar("A", bound=Callable[[Context], Any])
Hook = TypeVar("Hook", bound=Callable[..., Any])

CHECK_VARIABLE = "QUORATE_IS_CHECKING"  # set for the workers of `quorate node --check`


class _Entry(NamedTuple):
    """A registered `function`. `importer` is the module that was being imported, and `execution` that module's code."""

    function: Callable[..., Any]
    importer: str
    execution: CodeType | None


_after_modules: list[_Entry] = []
_around: list[_Entry] = []
_failure: list[_Entry] = []
_start: list[_Entry] = []
_stop: list[_Entry] = []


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
    return _add(_around, "around_task", function, may_yield=True)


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
    return tuple(entry.function for entry in _after_modules)


def around_hooks() -> Sequence[Callable[[Context], Any]]:
    """Return the `around_task` hooks in order of declaration. Each returns a context manager."""
    return tuple(_with_context_manager(entry.function) for entry in _around)


def failure_hooks() -> Sequence[Callable[[Failure], Any]]:
    """Return the `on_failure` hooks in order of declaration."""
    return tuple(entry.function for entry in _failure)


def start_hooks() -> Sequence[Callable[[], Any]]:
    """Return the `on_worker_start` hooks in order of declaration."""
    return tuple(entry.function for entry in _start)


def stop_hooks() -> Sequence[Callable[[], Any]]:
    """Return the `on_worker_stop` hooks in reverse order of declaration."""
    return tuple(entry.function for entry in reversed(_stop))


def _with_context_manager(function: Callable[..., Any]) -> Callable[[Context], Any]:
    if inspect.isgeneratorfunction(function):
        return contextmanager(function)
    return asynccontextmanager(function) if inspect.isasyncgenfunction(function) else function


def _add(hooks: list[_Entry], decorator: str, function: Hook, *, may_yield: bool = False) -> Hook:
    """Register a hook once. If its module is being reloaded, it replaces the earlier hook with the same name.

    The name alone does not identify a hook, because lambdas and the functions from one factory share theirs.
    """
    if not callable(function):
        raise HandlerError(f"@{decorator} must decorate a function, but {function!r} cannot be called")
    if not may_yield and (inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)):
        raise HandlerError(
            f"@{decorator} cannot decorate the generator {qualified_name(function)}, because its body would never "
            "run; use a function without yield"
        )
    new = _entry_of(function)
    for index, old in enumerate(hooks):
        is_reloaded = old.importer == new.importer and old.execution is not new.execution
        if old.function == function or (is_reloaded and qualified_name(old.function) == qualified_name(function)):
            hooks[index] = new
            break
    else:
        hooks.append(new)
    return function


def _entry_of(function: Callable[..., Any]) -> _Entry:
    """Find the module that is being imported. Each import or reload of a module runs a new code object."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    if frame is None:
        return _Entry(function, "", None)
    return _Entry(function, frame.f_globals.get("__name__", ""), frame.f_code)
