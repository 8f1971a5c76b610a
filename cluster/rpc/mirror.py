"""Values as protobuf messages and back, where both have the same fields: what `views.py` says, the .proto says by the same names.

So a field that is added to both needs no line here, and one that is added to one of them fails a test. Tasks and their answers, which go
by the hundred thousand, are turned by hand in `wire.py`. The time zones of `arguments` have a message field of their own, `zones`.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import fields, is_dataclass
from functools import cache
from types import NoneType, UnionType
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

from quorate.executor.time_zones import join_zones, split_zones

Value = TypeVar("Value")
Message = TypeVar("Message")

_Read = Callable[[Any], Any]  # of one field of a message


def fill(message: Message, value: Any) -> Message:
    """`message` with all fields of `value`; what is None stays absent."""
    told: Any = message
    for field in fields(value):
        name, one = field.name, getattr(value, field.name)
        if one is None:
            continue
        if name == "arguments":
            told.arguments, told.zones = split_zones(one)
        elif isinstance(one, dict):
            getattr(told, name).update(one)
        elif isinstance(one, tuple):
            add_all(getattr(told, name), one)
        else:
            setattr(told, name, one)
    return message


def add_all(repeated: Any, values: Sequence[Any]) -> None:
    """To a repeated field: messages for values that have fields, the others as they are."""
    for one in values:
        if is_dataclass(one):
            fill(repeated.add(), one)
        else:
            repeated.append(one)


def read(kind: type[Value], message: Any) -> Value:
    return kind(
        **{
            name: None if is_optional and not message.HasField(name) else turn(_field(message, name))
            for name, is_optional, turn in _plan(kind)  # type: ignore[arg-type]  # every class is hashable
        }
    )


def _field(message: Any, name: str) -> Any:
    return join_zones(message.arguments, message.zones) if name == "arguments" else getattr(message, name)


@cache
def _plan(kind: Hashable) -> tuple[tuple[str, bool, _Read], ...]:
    """Name of each field, whether it may be absent, and what makes its value of the message's."""
    return tuple((name, *_turning(hint)) for name, hint in get_type_hints(kind).items())


def _turning(hint: Any) -> tuple[bool, _Read]:
    if isinstance(hint, UnionType):
        [inner] = [part for part in get_args(hint) if part is not NoneType]
        return True, _turning(inner)[1]
    if get_origin(hint) is tuple:
        inner = get_args(hint)[0]
        if is_dataclass(inner):
            return False, lambda repeated: tuple(read(inner, one) for one in repeated)  # type: ignore[arg-type]
        return False, tuple
    if get_origin(hint) is dict:
        return False, dict
    return False, lambda scalar: scalar
