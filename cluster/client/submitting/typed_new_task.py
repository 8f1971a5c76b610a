"""The public `new_task`. Its overloads name `Context`, which the pure module `new_tasks.py` may not import."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Unpack, overload

from quorate.cluster.client.handler_types import (
    A,
    B,
    C,
    ContextLater,
    D,
    Given,
    LeadingArguments,
    UnverifiedArguments,
    UnverifiedHandler,
)
from quorate.cluster.client.submitting import new_tasks
from quorate.cluster.client.submitting.new_tasks import Arguments, HandlerOrName, SharedOptions
from quorate.cluster.values.task import UNIQUE_FOR_S, NewTask
from quorate.executor import Context


@overload
def new_task(
    handler: Callable[[*Given], Any],
    arguments: tuple[*Given],
    *,
    unique: str = ...,
    unique_for_s: float = ...,
    **options: Unpack[SharedOptions],
) -> NewTask: ...
@overload
def new_task(
    handler: Callable[[Context, *Given], Any],
    arguments: tuple[*Given],
    *,
    unique: str = ...,
    unique_for_s: float = ...,
    **options: Unpack[SharedOptions],
) -> NewTask: ...
@overload
def new_task(
    handler: ContextLater[Any, A, B, C, D],
    arguments: LeadingArguments[A, B, C, D],
    *,
    unique: str = ...,
    unique_for_s: float = ...,
    **options: Unpack[SharedOptions],
) -> NewTask: ...
@overload
def new_task(
    handler: str | UnverifiedHandler[*Given, Any],
    arguments: Arguments,
    *,
    unique: str = ...,
    unique_for_s: float = ...,
    **options: Unpack[SharedOptions],
) -> NewTask: ...
@overload
def new_task(
    handler: Callable[..., Any],
    arguments: UnverifiedArguments,
    *,
    unique: str = ...,
    unique_for_s: float = ...,
    **options: Unpack[SharedOptions],
) -> NewTask: ...
def new_task(
    handler: HandlerOrName,
    arguments: Arguments,
    *,
    unique: str = "",
    unique_for_s: float = UNIQUE_FOR_S,
    **options: Unpack[SharedOptions],
) -> NewTask:
    """Build a task without submitting it, for `Client.submit_tasks` or `Client.submit_call`.

    Args:
        handler: A function decorated with `@handler`, or a handler's name.
        arguments: A sequence of positional arguments or a mapping of keyword arguments.
        unique: An idempotency key for deduplication.
        unique_for_s: The deduplication window, in seconds.
        **options: Further options, as for `Client.options`.

    Returns:
        The task, with its arguments encoded.

    Raises:
        Refused: The function is not a handler, the arguments cannot be serialized, or an option is invalid.
    """
    return new_tasks.new_task(handler, arguments, unique=unique, unique_for_s=unique_for_s, **options)
