"""Converts dataclasses to plain lists for msgpack, and back with a type check of each field.

A list holds the field values in declaration order. Fields with `metadata=LOCAL` are omitted, and are restored to their
defaults. A last field with `metadata=TRAILING` is omitted while it is empty, so that the list is the one that the
previous release writes and reads.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cache
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

LOCAL = {"is_local": True}
TRAILING = {"is_trailing": True}

T = TypeVar("T")


@cache
def _field_types(cls: Any) -> dict[str, Any]:
    """Return the types of the serialized fields, by name."""
    hints = get_type_hints(cls)
    return {each.name: hints[each.name] for each in fields(cls) if not each.metadata.get("is_local")}


@cache
def _has_trailing(cls: Any) -> bool:
    return any(each.metadata.get("is_trailing") for each in fields(cls))


def to_fields(value: object) -> list[object]:
    """Return the field values of a dataclass as a plain list."""
    cls: Any = type(value)
    values = [_to_plain(getattr(value, name)) for name in _field_types(cls)]
    return values[:-1] if _has_trailing(cls) and not values[-1] else values


def _to_plain(value: object) -> object:
    match value:
        case Enum():
            return value.value
        case Mapping():
            return [[name, _to_plain(each)] for name, each in value.items()]
        case tuple() | list():
            return [_to_plain(each) for each in value]
    return to_fields(value) if is_dataclass(value) else value


def from_fields(cls: type[T], values: object) -> T:
    """Rebuild a dataclass. Invalid values raise `TypeError`, `ValueError` or an error from its constructor."""
    untyped_cls: Any = cls
    types = _field_types(untyped_cls)
    if not isinstance(values, list):
        raise TypeError(f"{values!r:.200} is not a list")
    if _has_trailing(untyped_cls) and len(values) == len(types) - 1:
        values = [*values, []]
    return cls(**{name: _from_plain(types[name], value) for name, value in zip(types, values, strict=True)})


def _from_plain(cls: Any, value: Any) -> Any:
    """Convert a plain value to the annotated type `cls`, or raise `TypeError` or `ValueError` if it does not fit."""
    origin, parts = get_origin(cls), get_args(cls)
    if origin is None:  # a class without type parameters
        if is_dataclass(cls):
            return from_fields(cls, value)  # type: ignore[arg-type]
        if issubclass(cls, Enum):
            return cls(value)
        if type(value) is cls or (cls is float and type(value) is int):
            return value
    elif origin is tuple and parts[-1] is not Ellipsis:  # a fixed-length tuple
        return tuple(_from_plain(part, each) for part, each in zip(parts, value, strict=True))
    elif origin in (tuple, Sequence):
        return tuple(_from_plain(parts[0], each) for each in value)
    elif origin is Mapping:
        return {name: _from_plain(parts[1], each) for name, each in value}
    elif origin is not type:  # a union
        if value is None and type(None) in parts:
            return None
        # Use the first member that can be serialized, which excludes None and `type[...]`.
        for part in parts:
            if part is not type(None) and get_origin(part) is not type:
                return _from_plain(part, value)
    raise TypeError(f"{value!r:.200} is not of type {cls}")
