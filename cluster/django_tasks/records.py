"""The details that the backend for `django.tasks` stores with a task and with its result.

Other programs can write these records too, so a field that is missing or has the wrong type gets its default.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field, fields
from decimal import Decimal
from typing import Any, TypeVar

from quorate.executor import PayloadError, decode_value, encode_value
from quorate.executor.internal_api import DEPTH_MAX

TIME_MAX_MS = 253_402_128_000_000  # the end of the year 9999 in every time zone
ARGUMENT_BYTES_MAX = 16_000  # larger arguments are not stored again with the result


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """The options with which Django enqueued a task, stored as the task's `metadata`.

    A task that was not enqueued through Django, such as a scheduled one, has none.
    """

    backend: str = ""
    queue_name: str = ""
    priority: int = 0
    run_after_ms: int = 0
    enqueued_ms: int = 0

    def encode(self) -> bytes:
        return encode_value(as_dict(self))

    @staticmethod
    def decode(data: bytes) -> Call | None:
        try:
            value = decode_value(data) if data else None
        except PayloadError:
            return None
        return from_dict(Call, value) if isinstance(value, dict) else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The result of a task whose function returned. The error fields are set if its value could not be stored."""

    return_value: Any = None
    args: list[Any] = field(default_factory=list)
    kwargs: dict[str, Any] = field(default_factory=dict)
    attempts: int = 1
    worker: str = ""
    started_ms: int = 0
    finished_ms: int = 0
    error_class: str = ""
    traceback: str = ""


Record = TypeVar("Record", Call, Run)


def as_dict(record: Call | Run) -> dict[str, Any]:
    return {one.name: to_stored(getattr(record, one.name)) for one in fields(record)}


def from_dict(record_type: type[Record], value: object) -> Record:
    """Return the record with the valid fields of `value`, which may be any stored value."""
    stored = from_stored(value) if isinstance(value, dict) else {}
    valid = {
        name: stored[name]
        for name, default in as_dict(record_type()).items()
        if name in stored and _is_valid(name, stored[name], default)
    }
    return record_type(**valid)


def _is_valid(name: str, value: Any, default: Any) -> bool:
    """Return whether `value` has the type of the field's default, and is in range if the field is a time."""
    if default is None:  # `return_value` may have any type
        return True
    return type(value) is type(default) and (not name.endswith("_ms") or 0 <= value <= TIME_MAX_MS)


def to_stored(value: Any, depth: int = 0) -> Any:
    """Convert the parts of a JSON value that a payload cannot hold. Raises `TypeError` if two keys become one.

    A key that is None, a bool or a float becomes its JSON text. An integer of more than 64 bits becomes a `Decimal`,
    which Django rejects as a value, so `from_stored` can reverse that.
    """
    if depth > DEPTH_MAX:
        return value
    if isinstance(value, list):
        return [to_stored(item, depth + 1) for item in value]
    if isinstance(value, dict):
        stored = {_stored_key(key): to_stored(item, depth + 1) for key, item in value.items()}
        if len(stored) < len(value):
            raise TypeError("two keys of a dictionary have the same JSON text; use strings as keys")
        return stored
    return Decimal(value) if isinstance(value, int) and not _fits_64_bits(value) else value


def from_stored(value: Any, depth: int = 0) -> Any:
    """Restore the large integers in a stored value."""
    if depth > DEPTH_MAX:
        return value
    if isinstance(value, list):
        return [from_stored(item, depth + 1) for item in value]
    if isinstance(value, dict):
        return {key: from_stored(item, depth + 1) for key, item in value.items()}
    is_integer = type(value) is Decimal and value.as_tuple().exponent == 0
    return int(value) if is_integer and not _fits_64_bits(value) else value


def _stored_key(key: object) -> Any:
    is_text = key is None or isinstance(key, bool | float) or (isinstance(key, int) and not _fits_64_bits(key))
    return json.dumps(key) if is_text else key


def _fits_64_bits(number: int | Decimal) -> bool:
    return -(2**63) <= number < 2**64
