"""The calls and results that `quorate.celery`, the imitation of Celery, stored in formats 2 to 7.

A call is a task of the handler that is named like the Celery task. Its arguments are the call's own, plus the reserved
keywords below. A workflow was submitted whole: each *step* is a task that waits for its predecessors with `after`, and
reads their results. Values that a payload cannot hold, such as a naive datetime, are *tagged* dictionaries.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, time
from itertools import islice
from types import CodeType
from typing import Any, NamedTuple, TypeAlias

from quorate.executor import encode_arguments

RETRIES = "celery:retries"  # `request.retries` is the number of earlier attempts plus this
REDELIVERED = "celery:redelivered"  # the previous attempt raised `Reject(requeue=True)`
TAGGED = "celery:tagged"  # the arguments contain tagged values
INPUT = "celery:input"  # the task is a step; the value has the fields of an `Input`
STARMAP = "celery:starmap"  # each positional argument holds the arguments of one call

# A tagged value is `{TYPE: a key of _DECODERS, VALUE: its data}`. A wrapped result is `{STATE: state, VALUE: value}`.
TYPE, STATE, VALUE = "celery:type", "celery:state", "value"
SUCCESS = "SUCCESS"
_DECODERS: dict[str, Callable[[Any], object]] = {
    "datetime": datetime.fromisoformat,
    "time": time.fromisoformat,
    "int": lambda text: int(text, 16),
    "escaped": lambda pairs: {name: _decoded(item) for name, item in dict(pairs).items()},  # only looks like a tag
}

# None stands for the result of one task, and a list for the results of a group. An integer stands for an empty group,
# and is the number of tasks that the group waited for.
Shape: TypeAlias = "int | list[Shape] | None"


class Input(NamedTuple):
    """How a step uses the tasks that it waited for.

    Attributes:
        shape: How their results form one value.
        is_passed: Whether the step receives that value, or the failure, as its first arguments.
        failed: For an error callback, attributes of the request of the task that it watches. That task comes first.
        is_result: The value is the step's own result, because the step has replaced itself with those tasks.
    """

    shape: Shape = None
    is_passed: bool = False
    failed: Mapping[str, Any] | None = None
    is_result: bool = False


class Call(NamedTuple):
    """The arguments of a call, and the values of its reserved keywords."""

    args: list[Any]
    kwargs: dict[str, Any]
    retries: int = 0
    is_redelivered: bool = False
    input: Input | None = None
    is_starmap: bool = False


class Result(NamedTuple):
    """The Celery state of a finished task, and its return value."""

    state: str
    value: Any = None


def load_call(args: Sequence[Any], kwargs: Mapping[str, Any]) -> Call:
    """Return the call that a task's arguments hold."""
    positional, named = list(args), dict(kwargs)
    retries, is_redelivered = named.pop(RETRIES, 0), named.pop(REDELIVERED, False)
    if named.pop(TAGGED, False):
        positional, named = _decoded(positional), {name: _decoded(value) for name, value in named.items()}
    if isinstance(retries, list):  # in a call with escaped values
        [retries] = retries
    fields, is_starmap = named.pop(INPUT, None), named.pop(STARMAP, False)
    given = None if fields is None else Input(*fields)
    if given and given.is_result and (positional or named):
        given = None  # a replaced task has no arguments, unless an operator has given it new ones
    return Call(positional, named, retries, is_redelivered, given, is_starmap)


def dump_retry(args: Sequence[Any], kwargs: Mapping[str, Any], retries: int) -> bytes:
    """Return the arguments of a call's next attempt. Raises `PayloadError`."""
    named = {name: _encoded(value) for name, value in kwargs.items()}
    return encode_arguments(_encoded(args), {**named, TAGGED: True, RETRIES: retries})


def load_result(stored: Any) -> Result:
    """Return the result that a task's return value holds."""
    return Result(stored[STATE], _decoded(stored[VALUE])) if _is_wrapper(stored) else Result(SUCCESS, stored)


def dump_result(result: Result) -> Any:
    """Return the value to store. An ordinary successful result has no wrapper."""
    value = _encoded(result.value)
    has_tags = [_decoded(value)] != [value]  # lists compare by identity first, which suits NaN and arrays
    if result.state == SUCCESS and not has_tags and not _is_wrapper(value):
        return value
    return {STATE: result.state, VALUE: value}


def combine(shape: Shape, results: Iterator[Result]) -> Any:
    """Return the value that a step gets from the results of its predecessors."""
    if isinstance(shape, int):
        list(islice(results, shape))
        return []
    return next(results).value if shape is None else [combine(member, results) for member in shape]


def mentions_retry(code: object) -> bool:
    """Return whether this is a function's code that uses the name `retry`, also in a nested function."""
    return isinstance(code, CodeType) and ("retry" in code.co_names or any(map(mentions_retry, code.co_consts)))


def _is_wrapper(value: object) -> bool:
    return isinstance(value, dict) and value.keys() == {STATE, VALUE}


def _encoded(value: Any) -> Any:
    if isinstance(value, list | tuple):
        return [_encoded(item) for item in value]
    if isinstance(value, dict) and value.keys() == {TYPE, VALUE}:
        return {TYPE: "escaped", VALUE: [[key, _encoded(item)] for key, item in value.items()]}
    if isinstance(value, dict):
        return {key: _encoded(item) for key, item in value.items()}
    if isinstance(value, int) and not -(2**63) <= value < 2**64:
        return {TYPE: "int", VALUE: hex(value)}
    if isinstance(value, datetime) and value.utcoffset() is None:
        return {TYPE: "datetime", VALUE: value.isoformat()}
    return {TYPE: "time", VALUE: value.isoformat()} if isinstance(value, time) else value


def _decoded(value: Any) -> Any:
    if isinstance(value, list):
        return [_decoded(item) for item in value]
    if not isinstance(value, dict):
        return value
    if value.keys() == {TYPE, VALUE}:
        with suppress(KeyError, TypeError, ValueError):  # a malformed tag is ordinary data
            return _DECODERS[value[TYPE]](value[VALUE])
    return {key: _decoded(item) for key, item in value.items()}
