"""Replaces the models in an argument with dicts of their fields.

A *model* is an instance of a dataclass or of a pydantic model. Its class is not sent: `conversion.py` rebuilds the
argument from the handler's annotation. An argument that contains a model may therefore also contain the other types
that an annotation can restore, such as enums and sets. The plain form is all that handlers in other languages and
older workers read, so it does not depend on the repairs of `repairs.py`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Mapping, Set
from enum import Enum
from typing import Any

from quorate.executor.errors import PayloadError
from quorate.executor.values.encoding.plain_values import DEPTH_MAX, has_repeated_keys, nearest_key, nearest_value
from quorate.executor.values.encoding.set_order import ordered_members


def is_model_class(kind: object) -> bool:
    """Return whether `kind` is a dataclass or a pydantic model class."""
    return isinstance(kind, type) and (dataclasses.is_dataclass(kind) or hasattr(kind, "__pydantic_validator__"))


def field_names(kind: Any) -> Collection[str]:
    """Return the names of the fields of a model class."""
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    return getattr(kind, "__pydantic_fields__", ())


def contains_model(value: object, depth: int = 0) -> bool:
    """Return whether the value is a model, or a collection with a model in it."""
    if is_model_class(type(value)):
        return True
    if not isinstance(value, Mapping | Set | list | tuple):
        return False
    _require_depth(depth)
    return any(contains_model(one, depth + 1) for one in (value.values() if isinstance(value, Mapping) else value))


def flatten(value: Any, depth: int = 0) -> object:
    """Return the plain form of a value. Parts that have none are left for the encoder to reject."""
    _require_depth(depth)
    if isinstance(value, Enum):
        return flatten(value.value, depth + 1)
    if is_model_class(type(value)):
        return flatten(_fields(value), depth)
    if isinstance(value, Mapping):
        plain = {nearest_key(name): flatten(one, depth + 1) for name, one in value.items()}
        if len(plain) < len(value) or has_repeated_keys(value):
            raise PayloadError(f"a {type(value).__qualname__} has several values for one plain key; send lists instead")
        return plain
    if isinstance(value, Set):
        return [plain for _, plain in ordered_members(value, lambda member: flatten(member, depth + 1))]
    if isinstance(value, list | tuple):
        return [flatten(one, depth + 1) for one in value]
    return nearest_value(value)  # for example, a path becomes text


def _fields(model: Any) -> object:
    try:
        if dataclasses.is_dataclass(model):
            return {one.name: getattr(model, one.name) for one in dataclasses.fields(model)}
        return model.model_dump(by_alias=False, round_trip=True)
    except Exception as error:  # from the model's own serializers and properties
        raise PayloadError(f"a {type(model).__qualname__} cannot be sent: {type(error).__name__}: {error}") from error


def _require_depth(depth: int) -> None:
    """Stop at the first branch that is too deep, because walking all branches of a cycle takes exponential time."""
    if depth > DEPTH_MAX:
        raise PayloadError(f"an argument is nested deeper than {DEPTH_MAX} (or it contains itself); flatten it")
