"""Converts values of unsupported types to plain values that msgpack can encode.

A value that equals its plain form, such as a `numpy.int64`, `IntEnum` or `OrderedDict`, is always converted. Return
values get lossy conversions too, because the handler's effect has already happened: a dataclass becomes a dict, and a
`Path` a string. Arguments must arrive as the caller passed them, so they get such conversions only where
`typed_values/` reverses them. `docs/use/handlers.md` lists the conversions.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping, Set
from datetime import date, time, timedelta
from enum import Enum
from pathlib import PurePath
from typing import Any

_BASES: tuple[Any, ...] = (bool, int, float, str, bytes)
_TEXT_MODULES = ("ipaddress", "pydantic.networks")  # addresses and URLs
DEPTH_MAX = 100


def equal_value(value: object, depth: int = 0) -> object:
    """Return an equal value of a supported type, or the value itself if there is none."""
    return _convert_with(value, equal_value, depth)


def nearest_value(value: object, depth: int = 0) -> object:
    """Convert like `equal_value`, and also replace other types with their closest plain form."""
    if isinstance(value, Enum) and not isinstance(value, _BASES):
        return nearest_value(value.value, depth + 1)
    if isinstance(value, PurePath | time) or type(value).__module__ in _TEXT_MODULES:
        return value.isoformat() if isinstance(value, time) else str(value)
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, Set):
        value = list(value)
    elif dataclasses.is_dataclass(value) and not isinstance(value, type):
        value = {one.name: getattr(value, one.name) for one in dataclasses.fields(value)}
    elif callable(dump := getattr(value, "model_dump", None)) and not isinstance(value, type):  # pydantic
        value = dump()
    return _convert_with(value, nearest_value, depth)


def _key(name: object) -> object:
    """Convert a dict key. Keys that do not become `str` or `int` are rejected later, during encoding."""
    if isinstance(name, Enum) and not isinstance(name, _BASES):
        return name
    return _convert_with(name, equal_value, 0) if not isinstance(name, tuple) else name


def _convert_with(value: object, convert_item: Callable[[Any, int], object], depth: int) -> object:
    """Convert a container's items with `convert_item`, and a subclass or numpy scalar to its built-in type."""
    if depth > DEPTH_MAX:
        return value
    if isinstance(value, Mapping):
        return {_key(name): convert_item(one, depth + 1) for name, one in value.items()}
    if isinstance(value, list | tuple):
        return [convert_item(one, depth + 1) for one in value]
    for base in _BASES:
        if isinstance(value, base):
            return base(value.value if isinstance(value, Enum) else value)  # str() of a member can be its name
    if type(value).__module__ == "numpy" and getattr(value, "shape", None) == () and not isinstance(value, date):
        return value.item()  # type: ignore[attr-defined]
    return value
