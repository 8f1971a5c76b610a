"""`@on_worker_start` and `@on_worker_stop`: what a worker process does once, before its first and after its last task.

For what is dear to make and can be shared by tasks: a connection, a model in memory. A start hook that fails keeps the worker from
taking tasks, and its reason is shown; a stop hook that fails is reported and the others still run. A worker that is killed runs no stop
hook, so nothing may depend on one for correctness.

`@on_failure` hears of each run that failed, in a worker process, in a thread of its own: for an error tracker.

`on_modules_loaded` is for libraries whose handlers are declared late, when all modules are there.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from quorate.executor.errors import HandlerError
from quorate.executor.failure import Failure
from quorate.executor.handlers.registry import qualified_name

H = TypeVar("H", bound=Callable[[], Any])
F = TypeVar("F", bound=Callable[[Failure], Any])

_after_modules: dict[str, Callable[[], Any]] = {}
_failure: dict[str, Callable[[Failure], Any]] = {}
_start: dict[str, Callable[[], Any]] = {}
_stop: dict[str, Callable[[], Any]] = {}


def on_modules_loaded(function: H, /) -> H:
    """Runs `function()` in every worker process after its modules were imported, before anybody looks which handlers they declared."""
    _add(_after_modules, "on_modules_loaded", function)
    return function


def on_worker_start(function: H, /) -> H:
    """Runs `function()` once in every worker process, in the order of declaration; it may be a coroutine function."""
    _add(_start, "on_worker_start", function)
    return function


def on_worker_stop(function: H, /) -> H:
    """Runs `function()` once when a worker process ends by itself, last declared first; it may be a coroutine function."""
    _add(_stop, "on_worker_stop", function)
    return function


def on_failure(function: F, /) -> F:
    """Calls `function(failure)` soon after each run that failed; it may be a coroutine function. What was set for the run in context
    variables is set there too. One that does not return costs later failures their report, and tasks nothing. A
    process that is killed takes along what it had not told yet."""
    _add(_failure, "on_failure", function)
    return function


def load_hooks() -> Sequence[Callable[[], Any]]:
    """In the order in which they run."""
    return tuple(_after_modules.values())


def failure_hooks() -> Sequence[Callable[[Failure], Any]]:
    """In the order of their declaration."""
    return tuple(_failure.values())


def start_hooks() -> Sequence[Callable[[], Any]]:
    """In the order in which they run."""
    return tuple(_start.values())


def stop_hooks() -> Sequence[Callable[[], Any]]:
    """In the order in which they run."""
    return tuple(reversed(_stop.values()))


def _add(hooks: dict[str, Any], decorator: str, function: Callable[..., Any]) -> None:
    if not callable(function):
        raise HandlerError(f"@{decorator} was put on {function!r}, which cannot be called")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise HandlerError(
            f"@{decorator} was put on the generator {qualified_name(function)}, whose body would never run; use a function without yield"
        )
    hooks[qualified_name(function)] = function
