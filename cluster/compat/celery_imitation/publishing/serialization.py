"""Converts arguments and results so that they arrive as they would with Celery's JSON serializer.

Dictionary keys become strings. Values that Celery can send but Quorate's payload format cannot, such as a naive
datetime, are replaced by tagged dictionaries. Calls and results that need no tag are stored as ordinary payloads, so
other clients and older nodes can read them.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import is_dataclass
from datetime import datetime, time
from typing import Any, NamedTuple

from quorate.cluster.compat.celery_imitation import states
from quorate.cluster.compat.celery_imitation.current import find_task
from quorate.cluster.compat.celery_imitation.differences import USE_CELERY, warn_once
from quorate.cluster.values.errors import Refused
from quorate.executor import PayloadError
from quorate.executor.internal_api import DEPTH_MAX, nearest_value, require_bounded

# Reserved keyword arguments. A worker removes them before it calls the task.
RETRIES = "celery:retries"  # an offset: Celery's `request.retries` is the number of earlier attempts plus this
REDELIVERED = "celery:redelivered"  # the previous attempt raised `Reject(requeue=True)`
TAGGED = "celery:tagged"  # the arguments contain tagged values
INPUT = "celery:input"  # the task is a step of a workflow; the value has the fields of an `Input`
STARMAP = "celery:starmap"  # each positional argument holds the arguments of one call

# A tagged value is `{TYPE: a key of DECODERS, VALUE: its data}`. A wrapped result is `{STATE: state, VALUE: value}`.
TYPE, STATE, VALUE = "celery:type", "celery:state", "value"
DECODERS: dict[str, Callable[[Any], object]] = {
    "datetime": datetime.fromisoformat,
    "time": time.fromisoformat,
    "int": lambda text: int(text, 16),
    "escaped": lambda pairs: {name: _decoded(item) for name, item in dict(pairs).items()},  # only looks like a tag
}
_PLAIN = frozenset({type(None), bool, float, str, bytes})


class StoredCall(NamedTuple):
    """The arguments of a task, and the values of the reserved keyword arguments that were stored with them."""

    args: list[Any]
    kwargs: dict[str, Any]
    retries: int = 0
    is_redelivered: bool = False
    input: Sequence[Any] | None = None
    is_starmap: bool = False


class StoredResult(NamedTuple):
    """The Celery state of a finished task and its return value or metadata."""

    state: str
    value: Any


class _Encoder:
    """Converts values for storage, and records in `has_tags` whether any of them needed a tag.

    With `is_json`, dictionary keys become strings. With `is_result`, other types such as enums and paths are replaced
    by their closest plain value.
    """

    def __init__(self, *, is_json: bool, is_result: bool = False) -> None:
        self._is_json = is_json
        self._is_result = is_result
        self.has_tags = False
        self.lookalikes: list[dict[object, Any]] = []  # the converted dictionaries that would be read as tags
        self.model: type | None = None  # a dataclass or pydantic model among the values, which is stored as a dict

    def encode(self, value: Any, depth: int = 0) -> Any:
        """Convert `value`. Anything unknown is returned unchanged, for the payload encoder to accept or refuse."""
        if type(value) in _PLAIN or depth > DEPTH_MAX:
            return value
        if isinstance(value, Mapping):
            encoded = {self._key(key): self.encode(item, depth + 1) for key, item in value.items()}
            if TYPE in encoded and _decoded_tag(encoded) is not None:
                self.lookalikes.append(encoded)
            return encoded
        if isinstance(value, list | tuple):
            return [self.encode(item, depth + 1) for item in value]
        if isinstance(value, int):
            return value if -(2**63) <= value < 2**64 else self._tag("int", hex(value))
        if isinstance(value, datetime) and value.utcoffset() is None:
            return self._tag("datetime", value.isoformat())
        if isinstance(value, time):
            return self._tag("time", value.isoformat())
        if _is_lazy_text(value):
            return str(value)
        if hasattr(type(value), "__json__"):
            return self.encode(value.__json__(), depth + 1)
        if self._is_result and (plain := nearest_value(value)) is not value:
            return self.encode(plain, depth + 1)
        if is_dataclass(type(value)) or hasattr(type(value), "__pydantic_validator__"):
            self.model = type(value)
        return value

    def escape_lookalikes(self) -> None:
        """Protect the `lookalikes` in place. This is needed only if the reader is going to decode tags."""
        for one in self.lookalikes:
            one.update({TYPE: "escaped", VALUE: [list(pair) for pair in one.items()]})

    def _key(self, key: object) -> object:
        is_converted = self._is_json and (key is None or isinstance(key, int | float))
        return json.dumps(key) if is_converted else key

    def _tag(self, kind: str, text: str) -> dict[str, str]:
        self.has_tags = True
        return {TYPE: kind, VALUE: text}


def _is_lazy_text(value: object) -> bool:
    """Return whether `value` is a lazy string of Django, such as the result of `gettext_lazy`."""
    return isinstance(value, getattr(sys.modules.get("django.utils.functional"), "Promise", ()))


def _decoded(value: Any) -> Any:
    """Replace the tagged dictionaries in `value` with their values. A malformed tag is treated as ordinary data."""
    if isinstance(value, list):
        return [_decoded(item) for item in value]
    if not isinstance(value, dict):
        return value
    if (decoded := _decoded_tag(value)) is not None:
        return decoded
    return {key: _decoded(item) for key, item in value.items()}


def _decoded_tag(value: dict[Any, Any]) -> object:
    """Return the value of a tagged dictionary, or None if it is not a valid tag."""
    if value.keys() == {TYPE, VALUE}:
        with suppress(KeyError, TypeError, ValueError):
            return DECODERS[value[TYPE]](value[VALUE])
    return None


def dump_call(call: StoredCall, *, is_json: bool, task: str = "") -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Return the arguments to store for `call`. `is_json` converts dictionary keys to strings. Raises `Refused`.

    Give the name of the `task` if the arguments come from the application, so that a model among them is reported.
    """
    try:
        require_bounded([call.args, call.kwargs, call.input], "arguments")
    except PayloadError as error:
        raise Refused(str(error)) from None
    encoder = _Encoder(is_json=is_json)
    args = tuple(encoder.encode(call.args))
    kwargs = {name: encoder.encode(value) for name, value in call.kwargs.items()}
    if task and encoder.model:
        _report_model(task, encoder.model, is_json=is_json)
    reserved: dict[str, object] = {INPUT: encoder.encode(call.input), STARMAP: call.is_starmap}
    reserved |= {RETRIES: call.retries, REDELIVERED: call.is_redelivered, TAGGED: encoder.has_tags}
    if taken := reserved.keys() & kwargs.keys():
        raise Refused(f"the keyword argument {min(taken)!r} is reserved; choose another name")
    if encoder.has_tags and encoder.lookalikes:
        encoder.escape_lookalikes()
        # Version 0.3 cannot unescape. A list for this number makes its workers fail the task instead of running it.
        reserved[RETRIES] = [call.retries]
    return args, kwargs | {name: value for name, value in reserved.items() if value}


def _report_model(name: str, model: type, *, is_json: bool) -> None:
    """Refuse a model that Celery's serializer would deliver as an instance. Otherwise warn that it becomes a dict."""
    task = find_task(name)
    if getattr(task, "pydantic", False):
        return  # the task rebuilds its models
    problem = f"a {model.__name__} argument reaches task {name} as a dict; pass plain data, or {USE_CELERY}"
    if is_json or task is None:
        warn_once(problem)
    else:
        raise Refused(problem)


def load_call(args: Sequence[Any], kwargs: Mapping[str, Any]) -> StoredCall:
    """Return the call that `dump_call` stored."""
    positional, named = list(args), dict(kwargs)
    retries, is_redelivered = named.pop(RETRIES, 0), named.pop(REDELIVERED, False)
    if named.pop(TAGGED, False):
        positional, named = _decoded(positional), {name: _decoded(value) for name, value in named.items()}
    retries = retries[0] if type(retries) is list and retries else retries
    step = named.pop(INPUT, None), named.pop(STARMAP, False)
    return StoredCall(positional, named, retries, is_redelivered, *step)


def dump_result(result: StoredResult, *, is_json: bool) -> Any:
    """Return the value to store for `result`. An ordinary successful result is stored without a wrapper."""
    try:
        require_bounded(result.value, "value")
    except PayloadError:
        return result.value  # for the payload encoder to refuse
    encoder = _Encoder(is_json=is_json, is_result=True)
    value = encoder.encode(result.value)
    if result.state == states.SUCCESS and not encoder.has_tags and not _is_wrapper(value):
        return value
    encoder.escape_lookalikes()
    return {STATE: result.state, VALUE: value}


def load_result(value: Any) -> StoredResult:
    """Return the result that `dump_result` stored."""
    if _is_wrapper(value):
        return StoredResult(value[STATE], _decoded(value[VALUE]))
    return StoredResult(states.SUCCESS, value)


def _is_wrapper(value: object) -> bool:
    return isinstance(value, dict) and value.keys() == {STATE, VALUE}
