"""Builds a `NewTask` from a handler, its arguments and task options.

A `NewTask` is a task that is ready to be submitted, with its arguments encoded. Nothing here submits or runs a task.
The builders differ in the form of their input:

- `new_task` takes the handler's arguments as one sequence or mapping, and `new_tasks` takes many of those.
- `submitted_call` takes the arguments of `Client.submit`, whose keywords can mix handler arguments with task options.
- `call_task` takes `args`, `kwargs` and options separately. It validates and encodes them, and the others all use it.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from difflib import get_close_matches
from itertools import islice, tee
from typing import Any, TypedDict, TypeVar, Unpack, get_overloads

from quorate.cluster.client.submitting.unique_scope import ScopedBatch
from quorate.cluster.values.dependencies import encode_after, reusable_after
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.guarantees import parse_guarantee
from quorate.cluster.values.option_names import (
    NOT_SUBMIT_KEYWORDS,
    OPTIONS,
    SUBMIT_KEYWORDS,
    ambiguous_option_refusal,
    option_hint,
)
from quorate.cluster.values.refusals import why_invalid_cost
from quorate.cluster.values.similar_tasks import SimilarTasks
from quorate.cluster.values.tags import inherit, running_parent, why_invalid_tags
from quorate.cluster.values.task import UNIQUE_FOR_MIN_S, UNIQUE_FOR_S, GuaranteeName, NewTask, Priority, RunIf, WhenDue
from quorate.cluster.values.timing import wall_ms
from quorate.executor import PayloadError
from quorate.executor.internal_api import DeclaredFunction, declared_function, encode_for, named_function, takes_by_name

Arguments = Sequence[Any] | Mapping[str, Any]
F = TypeVar("F", bound=Callable[..., Any])
HandlerOrName = str | Callable[..., Any]


class SharedOptions(TypedDict, total=False):
    """The task options that can apply to many tasks at once. `Client.options` documents them."""

    kind: str
    priority: Priority
    guarantee: GuaranteeName
    unique_scope: str
    delay_s: float
    at: datetime | None
    when_due: WhenDue
    expires_s: float
    tenant: str
    order_key: str
    cost: int
    debounce_key: str
    max_delay_s: float
    after: object
    run_if: RunIf
    alias: str
    tags: list[str] | tuple[str, ...]


class TaskOptions(SharedOptions, total=False):
    """All options of a single task. `Client.options` documents them."""

    unique: str
    unique_for_s: float
    key: int


def reusable_options(options: TaskOptions) -> TaskOptions:
    """Return the options in a form that a submitter can apply more than once."""
    return {**options, "after": reusable_after(options["after"])} if "after" in options else options


def handler_name(handler: HandlerOrName) -> str:
    """Return the handler's name. Raises `Refused` for a function that is not decorated with `@handler`."""
    return handler if isinstance(handler, str) else _declared(handler).name


def new_task(
    handler: HandlerOrName,
    arguments: Arguments,
    *,
    unique: str = "",
    unique_for_s: float = UNIQUE_FOR_S,
    **options: Unpack[SharedOptions],
) -> NewTask:
    """Build one task. `typed_new_task.py` has the public version, which documents the parameters."""
    args, kwargs = _split(handler_name(handler), arguments)
    return call_task(handler, args, kwargs, unique=unique, unique_for_s=unique_for_s, **options)


def new_tasks(
    handler: HandlerOrName,
    arguments: Iterable[Arguments],
    *,
    unique_for_s: float = UNIQUE_FOR_S,
    **options: Unpack[SharedOptions],
) -> Sequence[NewTask]:
    """Build one task per element of `arguments`.

    Raises `Refused` if several tasks would share a `unique` or `key` option, because only the first would run.
    """
    name, scope = handler_name(handler), options.pop("unique_scope", "")
    calls: Iterator[tuple[tuple[Any, ...], dict[str, Any]]] = (_split(name, one) for one in arguments)
    calls, scoped_calls = (calls, iter(())) if scope == "" else tee(calls)
    tasks: Sequence[NewTask] = [
        call_task(handler, *first, unique_for_s=unique_for_s, **options) for first in islice(calls, 1)
    ]
    if tasks:
        encoded = [tasks[0].arguments, *(_encode(name, *call) for call in calls)]
        tasks = SimilarTasks(tasks[0], encoded, [tasks[0].key] * len(encoded))
    if len(tasks) > 1 and (tasks[0].unique or tasks[0].key):
        option = "unique" if tasks[0].unique else "key"
        raise Refused(
            f"submit_many cannot give the same {option} to {len(tasks)} tasks, because only the first would run; "
            "build each task with new_task and pass them to submit_tasks"
        )
    if scope != "":
        batch = ScopedBatch()
        return [batch.add(task, scope, *call) for task, call in zip(tasks, scoped_calls, strict=True)]
    return tasks


def submitted_call(handler: HandlerOrName | None, args: tuple[Any, ...], keywords: dict[str, Any]) -> NewTask:
    """Build a task from the arguments of `Client.submit`.

    With a handler's name, as in `submit("mail", to="a", delay_s=5)`, the keywords in `SUBMIT_KEYWORDS` are task options
    and the rest are the handler's arguments. With a function, every keyword is an argument of that function.

    `handler` is None if the caller passed it by keyword, as in `submit(handler="mail")`.
    """
    handler = keywords.pop("handler", "") if handler is None else handler
    if isinstance(handler, str):
        options = {name: keywords.pop(name) for name in SUBMIT_KEYWORDS & keywords.keys()}
        # `option_hint` recognizes a keyword that resembles an option, such as Celery's `countdown`.
        option_lookalikes = tuple(name for name in keywords if option_hint(name))
        local = named_function(handler) if options else None  # for any other handler, a node makes this check
        if local is not None and (reason := ambiguous_option_refusal(handler, [local.parameters], options)):
            raise Refused(reason)
        return call_task(handler, args, keywords, unsure=option_lookalikes, option_keywords=tuple(options), **options)
    _, name, parameters, *_ = _declared(handler)
    # Catch a mistake such as `submit(mail, delay_s=5)`, where `mail` has no parameter `delay_s`. The names in
    # `NOT_SUBMIT_KEYWORDS` are always passed on as arguments.
    for one in keywords:
        if one in OPTIONS - NOT_SUBMIT_KEYWORDS and not takes_by_name(parameters, one):
            raise Refused(
                f"{name} has no parameter {one!r}; to set the task option, use client.options({one}=...).submit(...)"
            )
    return call_task(handler, args, keywords)


def call_task(
    handler: HandlerOrName,
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    *,
    at: datetime | None = None,
    key: int = 0,
    unique_scope: str = "",
    unsure: tuple[str, ...] = (),
    option_keywords: tuple[str, ...] = (),
    **fields: Any,
) -> NewTask:
    """Build the task that calls `handler(*args, **kwargs)`.

    `at`, `key`, `unique_scope` and `fields` are the task options. `unsure` names the entries of `kwargs` that look like
    misspelled options. The node refuses the task unless the handler has such parameters. `option_keywords` is as in
    `NewTask`.
    """
    module = ""
    if not isinstance(handler, str):
        declared = _declared(handler)
        handler, module = declared.name, declared.module
    if unknown := fields.keys() - OPTIONS:
        raise Refused(_unknown_option_message(min(unknown)))
    for name, value in fields.items():  # checked here, so that one invalid task cannot fail a whole batch
        is_duration = name.endswith("_s")
        if name == "cost":
            if reason := why_invalid_cost(value):
                raise Refused(reason)
        elif name == "tags":
            if reason := why_invalid_tags(value):
                raise Refused(reason)
        elif name == "after":
            fields[name] = encode_after(value)
        elif not isinstance(value, (int, float) if is_duration else str):
            raise Refused(f"{name}={value!r}: expected {'seconds as a number' if is_duration else 'text'}")
    if fields.get("unique_for_s") == 0:
        fields["unique_for_s"] = UNIQUE_FOR_MIN_S  # on the wire, 0 would mean the default window
    if type(key) is not int or not 0 <= key < 1 << 63:
        raise Refused(f"key={key!r}: expected a task key, which is a positive integer")
    parent, inherited = running_parent()
    if inherited or "tags" in fields:
        fields["tags"] = inherit(inherited, fields.get("tags", ()))
    encoded = _encode(handler, args, kwargs)
    at_ms = 0 if at is None else wall_ms(at)
    task = NewTask(
        handler=handler,
        arguments=encoded,
        key=key,
        is_key_known=key > 0,
        at_ms=at_ms,
        unsure=unsure,
        option_keywords=option_keywords,
        module=module,
        parent=parent,
        **fields,
    )
    if task.guarantee:
        parse_guarantee(task.guarantee)  # called only to validate it
    return task if unique_scope == "" else ScopedBatch().add(task, unique_scope, args, kwargs)


def _split(name: str, arguments: Arguments) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Return the positional arguments and the keyword arguments."""
    if type(arguments) is tuple:
        return arguments, {}
    if isinstance(arguments, str | bytes):
        raise Refused(
            f"the arguments of {name!r} must be a list or a mapping, not {arguments[:40]!r}: write [{arguments[:40]!r}]"
        )
    return ((), dict(arguments)) if isinstance(arguments, Mapping) else (tuple(arguments), {})


def _encode(name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    try:
        return encode_for(name, args, kwargs)
    except PayloadError as error:
        raise Refused(f"arguments of {name!r}: {error}") from error


def _unknown_option_message(name: str) -> str:
    suggestions = [f"did you mean {one!r}?" for one in get_close_matches(name, OPTIONS, 1)]
    hint = option_hint(name) or "".join(suggestions) or f"the options are {', '.join(sorted(OPTIONS))}"
    return f"{name!r} is not a task option: {hint}"


def _declared(handler: object) -> DeclaredFunction:
    """Return the declaration of a function that is decorated with `@handler`. Raises `Refused` for any other."""
    found = declared_function(handler)
    if found is None:
        name = getattr(handler, "__qualname__", None) or repr(handler)[:100]
        raise Refused(f"{name} is not a handler: decorate the function with @handler, or pass a handler's name")
    return found


def with_last_signature(function: F) -> F:
    """Make `help`, editors and `inspect` show the last overload of an overloaded `submit` method."""
    function.__signature__ = inspect.signature(get_overloads(function)[-1])  # type: ignore[attr-defined]
    return function
