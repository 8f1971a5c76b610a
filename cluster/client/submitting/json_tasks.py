"""Builds a task from its JSON form, which task files and the HTTP API share.

A task is an object with `handler`, `args` and the options in `TASK_OPTIONS`, such as
`{"handler": "send_mail", "args": ["ann@example.com"], "delay_s": "5m"}`.
"""

from __future__ import annotations

import json
import math
from collections import Counter
from functools import partial
from typing import Any

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.values.configuration.durations import parse_duration
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import CELERY_MESSAGE, TASK_OPTIONS, NewTask
from quorate.cluster.values.task_ids import parse_key
from quorate.cluster.values.timing import read_moment
from quorate.executor import PayloadError, decode_arguments
from quorate.executor.internal_api import DEPTH_MAX

# The names of the options that take text, and of those that take a duration
TEXTS = (*(one.name for one in TASK_OPTIONS if isinstance(one.default, str)), "unique_scope")
SECONDS = tuple(one.name for one in TASK_OPTIONS if isinstance(one.default, float))
FIELDS = ("handler", "args", *TEXTS, *SECONDS, "at", "cost", "after", "tags")
TOO_DEEP = f"nested deeper than {DEPTH_MAX} levels; flatten it"


class StrictDecoder(json.JSONDecoder):
    """Raises `Refused` for JSON that Python would read with a loss."""

    def __init__(self) -> None:
        super().__init__(object_pairs_hook=_object, parse_float=_float)


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(pairs)) < len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise Refused(f"the field {name!r:.100} is given more than once: keep only one")
    return found


def _float(text: str) -> float:
    if math.isinf(number := float(text)):
        raise Refused(f"the number {text:.40} is too large for a float: send it as a string")
    return number


def parse_json(text: str | bytes, name: str) -> Any:
    """Return the value of a JSON text. Raises `Refused`, which calls the text by `name`."""
    try:
        return json.loads(text, cls=StrictDecoder)
    except Refused as error:
        raise Refused(f"{name}: {error}") from None
    except RecursionError:
        raise Refused(f"{name} is {TOO_DEEP}") from None
    except ValueError as error:
        raise Refused(f"{name} is not valid JSON: {error}") from None


def parse_arguments(text: str, name: str = "--args") -> list[object] | dict[str, object]:
    """Return the arguments in a JSON text. Raises `Refused`, which calls the text by `name`."""
    value = parse_json(text, name)
    if not isinstance(value, list | dict):
        raise Refused(f"{name} is {text[:40]!r}: give a JSON list or an object")
    return value


def visible_arguments(arguments: bytes) -> tuple[list[Any], dict[str, Any]]:
    """Decode arguments for operators, without a Celery message, whose sender may have masked them.

    An `on_dead` hook has its task's keyword arguments as a positional one. Raises `PayloadError`.
    """

    def visible(value: Any) -> Any:
        return {name: each for name, each in value.items() if name != CELERY_MESSAGE} if type(value) is dict else value

    args, kwargs = decode_arguments(arguments)
    return list(map(visible, args)), visible(kwargs)


def call_text(arguments: bytes) -> str:
    """Format encoded arguments as in a call with JSON values, such as `1, to="a"`."""
    try:
        args, kwargs = visible_arguments(arguments)
    except PayloadError as error:
        return f"(unreadable: {error})"
    text = partial(json.dumps, default=str, ensure_ascii=False)
    return ", ".join([*map(text, args), *(f"{name}={text(value)}" for name, value in kwargs.items())])


def task_from_json(record: Any, where: str, if_no_handler: str = 'add a "handler" field') -> NewTask:
    """Return the task that a parsed JSON value describes. Raises `Refused`, with a message that starts with `where`."""
    if not isinstance(record, dict):
        raise Refused(f"{where}: expected an object with handler and args")
    if unknown := record.keys() - FIELDS:
        raise Refused(f"{where} has the unknown field {min(unknown)[:100]!r}: the fields are {', '.join(FIELDS)}")
    if not record.get("handler"):
        raise Refused(f"{where} names no handler: {if_no_handler}")
    arguments = record.get("args", [])
    if not isinstance(arguments, list | dict):
        raise Refused(f"{where}: args must be a list or an object")
    try:
        options: dict[str, Any] = {name: _text(record[name], name) for name in TEXTS if name in record}
        options |= {name: _seconds(record[name], name) for name in SECONDS if name in record}
        options |= {"cost": _cost(record["cost"])} if "cost" in record else {}
        options |= {"after": _keys(record["after"])} if "after" in record else {}
        options |= {"tags": record["tags"]} if "tags" in record else {}
        at = read_moment(_text(record["at"], "at")) if "at" in record else None
        return new_task(_text(record["handler"], "handler"), arguments, at=at, **options)
    except Refused as error:
        raise Refused(f"{where}: {error}") from None


def _text(value: Any, name: str) -> str:
    if not isinstance(value, str):
        raise Refused(f"{name} must be a string")
    try:
        value.encode()
    except UnicodeEncodeError:  # JSON can spell half of a surrogate pair
        raise Refused(f"{name} is not valid Unicode") from None
    return value


def _cost(value: Any) -> Any:
    """Accept 1200.0, which is how pandas writes a whole number."""
    if isinstance(value, str):
        raise Refused(f"cost is the string {value!r:.50}: write a whole number without quotes")
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _keys(value: Any) -> list[Any]:
    """Convert the keys that are given as strings, which is how the HTTP API returns them."""
    values = value if isinstance(value, list) else [value]
    return [(parse_key(each) or each) if isinstance(each, str) else each for each in values]


def _seconds(value: Any, name: str) -> float:
    if isinstance(value, str):
        return parse_duration(value, name)
    if type(value) not in (int, float):
        raise Refused(f'{name} must be a number of seconds, or a duration such as "5m"')
    try:
        return float(value)
    except OverflowError:
        raise Refused(f"{name} is too large") from None
