"""Converts dataclasses to plain lists for msgpack, and back with a type check of each field.

A list holds the field values in declaration order. Fields with `metadata=LOCAL` are omitted, and are restored to their
defaults.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cache
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

LOCAL = {"is_local": True}

T = TypeVar("T")


@cache
def _types(kind: Any) -> dict[str, Any]:
    """Return the types of the serialized fields, by name."""
    hints = get_type_hints(kind)
    return {each.name: hints[each.name] for each in fields(kind) if not each.metadata.get("is_local")}


def to_fields(value: object) -> list[object]:
    """Return the field values of a dataclass as a plain list."""
    kind: Any = type(value)
    return [_plain(getattr(value, name)) for name in _types(kind)]


def _plain(value: object) -> object:
    match value:
        case Enum():
            return value.value
        case Mapping():
            return [[name, _plain(each)] for name, each in value.items()]
        case tuple() | list():
            return [_plain(each) for each in value]
    return to_fields(value) if is_dataclass(value) else value


def from_fields(kind: type[T], values: object) -> T:
    """Rebuild a dataclass. Invalid values raise `TypeError`, `ValueError` or an error from its constructor."""
    wanted: Any = kind
    types = _types(wanted)
    if not isinstance(values, list):
        raise TypeError(f"{values!r:.200} is not a list")
    return kind(**{name: _read(types[name], value) for name, value in zip(types, values, strict=True)})


def _read(kind: Any, value: Any) -> Any:
    origin, parts = get_origin(kind), get_args(kind)
    if origin is None:
        if is_dataclass(kind):
            return from_fields(kind, value)  # type: ignore[arg-type]
        if issubclass(kind, Enum):
            return kind(value)
        if type(value) is kind or (kind is float and type(value) is int):
            return value
    elif origin is tuple and parts[-1] is not Ellipsis:
        return tuple(_read(part, each) for part, each in zip(parts, value, strict=True))
    elif origin in (tuple, Sequence):
        return tuple(_read(parts[0], each) for each in value)
    elif origin is Mapping:
        return {name: _read(parts[1], each) for name, each in value}
    elif origin is not type:  # a union
        if value is None and type(None) in parts:
            return None
        for part in parts:
            if part is not type(None) and get_origin(part) is not type:
                return _read(part, value)
    raise TypeError(f"{value!r:.200} is not of type {kind}")
