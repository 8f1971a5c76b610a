"""`checks.callback`: a check that calls a user-defined function.

A check is fencing if the target system rejects a second effect by itself. Any other check is called only after
`settle_s`, so that an effect that is still in transit can arrive first.
"""

from __future__ import annotations

import importlib
import inspect
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.executor.checks.answer import Check, CheckReturn, validate_settle_time
from quorate.executor.errors import HandlerError, HandlerLoadError
from quorate.executor.handlers.context import Context
from quorate.executor.values.annotations import signature_of

SETTLE_S = 60.0  # enough for a service that shows an accepted request within a minute


class CallbackCheck:
    """A check that calls your own function.

    The function takes the handler's parameters, optionally including `context`, and can be a coroutine function. It
    returns `True` (done), `False` (not done), `None` (unknown), an `Answer` or a `CheckResult`. An exception counts as
    unknown.

    Args:
        target: The function, or its name as `"module:function"`. A name is imported after all handler modules, so the
            function's module can import them without a cycle.
        is_fencing: Set this only if the target system itself rejects a second effect with the same key.
        settle_s: Seconds to wait for a late effect before the check is called. Defaults to 60, or to 0 for a fencing
            check.

    Raises:
        HandlerError: `target` is neither callable nor a valid name, or `settle_s` is negative, or is 0 for a check that
            is not fencing.
    """

    def __init__(
        self,
        target: str | Callable[..., CheckReturn | Awaitable[CheckReturn]],
        *,
        is_fencing: bool = False,
        settle_s: float | None = None,
    ) -> None:
        if isinstance(target, str):
            module, _, name = target.partition(":")
            if not module or not name:
                raise HandlerError(f"checks.callback({target!r}): the name must have the form 'module:function'")
        elif not callable(target):
            raise HandlerError(
                f"checks.callback({target!r}): the argument is not callable; pass a function or 'module:function'"
            )
        self.is_fencing = is_fencing
        default_settle_s = 0.0 if is_fencing else SETTLE_S
        self.settle_s = default_settle_s if settle_s is None else settle_s
        self._target = target
        self._function: Callable[..., CheckReturn | Awaitable[CheckReturn]] | None = None
        self._wants_context = False
        self._context_index: int | None = None
        validate_settle_time(repr(self), is_fencing=is_fencing, settle_s=self.settle_s)

    def __repr__(self) -> str:
        target = self._target
        name = target if isinstance(target, str) else getattr(target, "__qualname__", type(target).__name__)
        return f"checks.callback({name!r})"

    @property
    def is_coroutine(self) -> bool:
        """Whether the function is a coroutine function. `False` for a name that has not been imported yet."""
        return inspect.iscoroutinefunction(self._target if self._function is None else self._function)

    def load(self) -> Callable[..., CheckReturn | Awaitable[CheckReturn]]:
        """Import the function if it was given by name and has not been imported yet.

        Returns:
            The function.

        Raises:
            HandlerLoadError: The name cannot be imported, or refers to something that is not callable.
        """
        if self._function is None:
            found: object = self._target
            if isinstance(found, str):
                module, _, name = found.partition(":")
                try:
                    found = importlib.import_module(module)
                    for part in name.split("."):
                        found = getattr(found, part)
                except Exception as error:
                    raise HandlerLoadError(f"{self!r} cannot be imported: {type(error).__name__}: {error}") from error
            if not callable(found):
                raise HandlerLoadError(f"{self!r} is a {type(found).__name__} and cannot be called")
            self._wants_context = _has_context(found)
            self._context_index = _context_index(found) if self._wants_context else None
            self._function = found
        return self._function

    def __call__(self, context: Context, /, *args: Any, **kwargs: Any) -> CheckReturn | Awaitable[CheckReturn]:
        """Call the function. Its exceptions propagate; `ask_check.py` converts them to an unknown answer.

        Args:
            context: The context of the task, which is passed on if the function has a `context` parameter.
            *args: The task's positional arguments.
            **kwargs: The task's keyword arguments.

        Returns:
            The function's return value.
        """
        function = self.load()
        if (index := self._context_index) is not None and len(args) >= index:
            return function(*args[:index], context, *args[index:], **kwargs)
        return function(*args, **kwargs, **({"context": context} if self._wants_context else {}))


def as_check(given: object) -> Check:
    """Convert any valid value of the `check` option of `@handler` to a `Check`.

    Args:
        given: An object that implements `Check`, a function, or `"module:function"`.

    Returns:
        `given` if it is already a check, otherwise `checks.callback(given)`.

    Raises:
        HandlerError: `given` is none of these, or its `settle_s` is invalid.
    """
    if isinstance(given, Check) and not isinstance(given, type):
        validate_settle_time(repr(given), is_fencing=given.is_fencing, settle_s=given.settle_s)
        return given
    if isinstance(given, str) or callable(given):
        return CallbackCheck(given)
    raise HandlerError(
        f"check={given!r} is not a check; use a check from quorate.checks, a function, or 'module:function'"
    )


def is_coroutine(check: Check) -> bool:
    """Return whether the check needs an event loop, as far as is known without importing it."""
    if isinstance(check, CallbackCheck):
        return check.is_coroutine
    return inspect.iscoroutinefunction(type(check).__call__)


def _context_index(function: Callable[..., object]) -> int | None:
    """Return the position of the function's `context` parameter, or `None` if it is keyword-only."""
    parameters = signature_of(function).parameters
    is_keyword_only = parameters["context"].kind is inspect.Parameter.KEYWORD_ONLY
    return None if is_keyword_only else list(parameters).index("context")


def _has_context(function: Callable[..., object]) -> bool:
    try:
        return "context" in signature_of(function).parameters
    except (ValueError, TypeError):
        return False
