"""Resolves a function passed to `Executor.submit` to an importable name, and defines the future for its result.

A function is sent as its module and qualified name, never as code, and the worker imports it. Lambdas, nested functions
and bound methods are therefore rejected. A function in the main script is located by the script's path, as in
`multiprocessing`.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, replace
from typing import Any

from quorate.executor.errors import ExecutorStopped, HandlerError, PayloadError, TaskDied, TaskFailed, TaskTimedOut
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.outer_decorators import RunnableHandlers
from quorate.executor.values.encoding.payload import decode_value
from quorate.executor.values.task import Outcome, Status

SCRIPT_MODULE = "__quorate_main__"  # module name under which a worker process runs the caller's main script


@dataclass(frozen=True, slots=True, kw_only=True)
class SubmittedFunction:
    """The location of a submitted function.

    Attributes:
        name: `module:qualname`, which serves as its handler name.
        file: The path of the main script, if the function is in it.
        declaration: Its options, from `@handler` if it has that decorator.
    """

    name: str
    module: str
    file: str | None
    declaration: Handler

    @property
    def fields(self) -> tuple[str, str, str | None]:
        """The name, module and file, from which a worker process loads the function."""
        return self.name, self.module, self.file


def locate(function: Callable[..., Any]) -> SubmittedFunction:
    """Return the importable location of a function. Raises `HandlerError` if another process could not import it."""
    qualname = getattr(function, "__qualname__", None)
    module = getattr(function, "__module__", None)
    if not callable(function) or not isinstance(qualname, str) or not isinstance(module, str):
        raise HandlerError(
            f"{function!r} cannot be submitted: it has no name that a worker process could import; define a "
            "function at the top level of a module"
        )
    if "<lambda>" in qualname or "<locals>" in qualname:
        raise HandlerError(
            f"{module}.{qualname} cannot be submitted: it is a lambda or a nested function; define it with def at "
            "the top level of its module"
        )
    if module == SCRIPT_MODULE:
        raise HandlerError(
            f"{qualname} cannot be submitted while a worker process is importing its script; put the script's main "
            'code under if __name__ == "__main__"'
        )
    found: Any = sys.modules.get(module)
    for part in qualname.split("."):
        found = getattr(found, part, None)
    if found is not function:
        raise HandlerError(
            f"{module}.{qualname} cannot be submitted: that name refers to a different object, {found!r:.60}; submit "
            "a function that can be imported by its own name"
        )
    module, file = _importable(module, qualname)
    name = f"{module}:{qualname}"
    # A function that was declared with `@handler` keeps its options.
    for known in RunnableHandlers().values():
        if known.function is function:
            return SubmittedFunction(
                name=name, module=module, file=file, declaration=replace(known.declaration, name=name)
            )
    declaration = Handler(name=name, is_async=inspect.iscoroutinefunction(function))
    return SubmittedFunction(name=name, module=module, file=file, declaration=declaration)


def _importable(module: str, qualname: str) -> tuple[str, str | None]:
    """Return the name under which a worker imports `module`, and its path if it is the main script."""
    if module != "__main__":
        return module, None
    main = sys.modules["__main__"]
    spec = getattr(main, "__spec__", None)
    if spec is not None:  # python -m package.module
        return str(spec.name), None
    file = getattr(main, "__file__", None)
    if file is None:
        raise HandlerError(
            f"{qualname} cannot be submitted: it was defined in an interactive session, so worker processes cannot "
            "import it; move it to a file"
        )
    return "__main__", str(file)


class TaskFuture(Future[Any]):
    """The `concurrent.futures.Future` that `Executor.submit` returns.

    `result()` returns the function's return value, or raises one of these exceptions:

    - `TaskFailed`: the function raised an exception.
    - `TaskTimedOut`: the function exceeded its time limit.
    - `TaskDied`: the worker process exited during the run.
    - `PayloadError`: the return value could not be encoded or decoded.
    - `ExecutorStopped`: the executor stopped before the function started.
    - `concurrent.futures.CancelledError`: the task was cancelled.

    Args:
        cancel: Function that requests the cancellation. The executor supplies it.
    """

    def __init__(self, cancel: Callable[[], bool]) -> None:
        super().__init__()
        self._request_cancel = cancel

    def cancel(self) -> bool:
        """Remove the task from the queue, or interrupt it if it is running.

        `cancelled()` becomes true only after the task has actually stopped.

        Returns:
            Whether the cancellation was requested, or the task was already cancelled. `False` if it finished in another
            way.
        """
        if self.done():
            return self.cancelled()
        return self._request_cancel()

    def conclude(self, outcome: Outcome) -> None:
        """Complete the future. For internal use, by the executor.

        Args:
            outcome: The outcome of the run, which becomes the future's result or exception.
        """
        if outcome.status is Status.CANCELLED:
            super().cancel()
            self.set_running_or_notify_cancel()  # wakes `concurrent.futures.wait` and `as_completed`
        elif outcome.status is Status.DONE:
            try:
                value = None if outcome.result is None else decode_value(outcome.result)
            except PayloadError as error:
                self.set_exception(error)
            else:
                self.set_result(value)
        else:
            self.set_exception(_error(outcome))


def _error(outcome: Outcome) -> Exception:
    text = outcome.error or outcome.status.value
    match outcome.status:
        case Status.TIMED_OUT:
            return TaskTimedOut(text)
        case Status.DIED | Status.LOST:
            return TaskDied(text)
        case Status.RETURNED:
            return ExecutorStopped(text)
        case _:
            failed = TaskFailed(text)
            failed.traceback = outcome.traceback
            return failed
