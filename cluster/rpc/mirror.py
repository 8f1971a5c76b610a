"""Converts dataclasses to and from protobuf messages that have the same field names.

A field that is added to both a dataclass and the .proto file needs no code here, and a test fails if it is added to
only one. The special fields are `arguments` and `result`, which are encoded values: the time zones of their datetimes
travel in a separate message field, `zones`. Submits are too frequent for reflection, so `wire.py` converts them
explicitly.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cache, partial
from types import NoneType, UnionType
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

from quorate.executor.internal_api import join_zones, split_zones

Value = TypeVar("Value")
Message = TypeVar("Message")

_Converter = Callable[[Any], Any]  # converts one field of a message
_PAYLOADS = ("arguments", "result")


def fill(message: Message, value: Any) -> Message:
    """Copy all fields of `value` that are not None into `message`, and return it."""
    target: Any = message
    for field in fields(value):
        name, field_value = field.name, getattr(value, field.name)
        if field_value is None:
            continue
        if name in _PAYLOADS:
            payload, target.zones = split_zones(field_value)
            setattr(target, name, payload)
        elif is_dataclass(field_value):
            fill(getattr(target, name), field_value)
        elif isinstance(field_value, dict):
            getattr(target, name).update(field_value)
        elif isinstance(field_value, tuple):
            add_all(getattr(target, name), field_value)
        else:
            setattr(target, name, field_value.value if isinstance(field_value, Enum) else field_value)
    return message


def add_all(repeated: Any, values: Sequence[Any]) -> None:
    """Append values to a repeated field, converting dataclasses to messages."""
    for item in values:
        if is_dataclass(item):
            fill(repeated.add(), item)
        else:
            repeated.append(item)


def read(kind: type[Value], message: Any) -> Value:
    """Build the dataclass `kind` from the fields of `message`."""
    return kind(
        **{
            name: None if is_optional and not message.HasField(name) else convert(_field(message, name))
            for name, is_optional, convert in _field_readers(kind)  # type: ignore[arg-type]  # every class is hashable
        }
    )


def _field(message: Any, name: str) -> Any:
    return join_zones(getattr(message, name), message.zones) if name in _PAYLOADS else getattr(message, name)


@cache
def _field_readers(kind: Hashable) -> tuple[tuple[str, bool, _Converter], ...]:
    """Return each field's name, whether it is optional, and the function that converts it from the message."""
    return tuple((name, *_converter(hint)) for name, hint in get_type_hints(kind).items())


def _converter(hint: Any) -> tuple[bool, _Converter]:
    """Return whether a field with this type hint is optional, and the function that converts its value."""
    if isinstance(hint, UnionType):
        [inner] = [part for part in get_args(hint) if part is not NoneType]
        _, convert = _converter(inner)
        return True, convert
    if get_origin(hint) is tuple:
        inner = get_args(hint)[0]
        if is_dataclass(inner):
            return False, lambda repeated: tuple(read(inner, one) for one in repeated)  # type: ignore[arg-type]
        return False, tuple
    if get_origin(hint) is dict:
        return False, dict
    if is_dataclass(hint):
        return False, partial(read, hint)  # type: ignore[arg-type]
    return False, hint if issubclass(hint, Enum) else lambda scalar: scalar
