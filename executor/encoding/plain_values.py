"""Converts values of unsupported types to plain values that msgpack can encode.

`equal_value` makes only conversions whose result equals the original, such as `numpy.int64` to `int` or `OrderedDict`
to `dict`. It is used for a task's arguments, which must arrive as the caller passed them.

`nearest_value` also makes lossy conversions: a dataclass becomes a dict, and a `Path` a string. It is used for return
values, because the task has already done its work and should not fail over a type. `typed_values/` also uses it for
arguments whose types it restores later. `docs/use/handlers.md` lists the conversions.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping, Set
from datetime import date, time, timedelta
from enum import Enum
from pathlib import PurePath
from typing import Any

_SCALAR_TYPES: tuple[Any, ...] = (bool, int, float, str, bytes)
_TEXT_MODULES = ("ipaddress", "pydantic.networks")  # their address and URL types are converted to strings
DEPTH_MAX = 100


def equal_value(value: object, depth: int = 0) -> object:
    """Return an equal value of a supported type, or the value itself if there is none."""
    return _convert_with(value, equal_value, depth)


def nearest_value(value: object, depth: int = 0) -> object:
    """Convert like `equal_value`, and also replace other types with their closest plain form."""
    if isinstance(value, Enum) and not isinstance(value, _SCALAR_TYPES):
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


def _convert_key(name: object) -> object:
    """Convert a dict key. Keys that do not become `str` or `int` are rejected later, during encoding."""
    if isinstance(name, Enum) and not isinstance(name, _SCALAR_TYPES):
        return name
    if isinstance(name, tuple):  # it would become a list, which cannot be a key
        return name
    return _convert_with(name, equal_value, 0)


def _convert_with(value: object, convert_item: Callable[[Any, int], object], depth: int) -> object:
    """Convert a container's items with `convert_item`, and a subclass or numpy scalar to its built-in type."""
    if depth > DEPTH_MAX:
        return value
    if isinstance(value, Mapping):
        return {_convert_key(name): convert_item(one, depth + 1) for name, one in value.items()}
    if isinstance(value, list | tuple):
        return [convert_item(one, depth + 1) for one in value]
    for base in _SCALAR_TYPES:
        if isinstance(value, base):
            return base(value.value if isinstance(value, Enum) else value)  # str() of an enum can be its name
    if type(value).__module__ == "numpy" and getattr(value, "shape", None) == () and not isinstance(value, date):
        return value.item()  # type: ignore[attr-defined]
    return value
