"""The form in which a batch handler receives its tasks."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.context import Context


@dataclass(frozen=True, slots=True)
class Call:
    """One task in the list that a batch handler receives. See `Batch`.

    In a unit test, you can call the handler directly, as in `insert_rows([Call(("ann", 7)), Call(("bob", 8))])`.

    Attributes:
        args: The positional arguments of the submit.
        kwargs: The keyword arguments of the submit.
        context: The task's own context, with its attempt number, cancellation state and progress reports.
    """

    args: tuple[Any, ...] = ()
    kwargs: Mapping[str, Any] = field(default_factory=dict)
    context: Context = field(default_factory=lambda: Context(key=1, attempt=1, handler=""), repr=False)

    @property
    def key(self) -> int:
        """The task's unique ID, which is the same in every attempt. Use it as an idempotency key."""
        return self.context.key


def require_list_parameter(name: str, signature: inspect.Signature) -> None:
    """Raise `HandlerError` unless the batch handler `name` can be called with only a list of calls."""
    if "context" in signature.parameters:
        raise HandlerError(
            f"batch handler {name!r} has a 'context' parameter, but each task has its own; use call.context instead"
        )
    try:
        signature.bind([])
    except TypeError:
        raise HandlerError(
            f"batch handler {name!r} is declared as {name}{signature}, but receives one argument, the list of calls; "
            "read each task's arguments from call.args and call.kwargs"
        ) from None
