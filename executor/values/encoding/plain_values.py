"""Defines the *plain* values, which a payload can hold, and converts values of other types to them.

`equal_value` makes only conversions whose result equals the original, such as `numpy.int64` to `int` or `OrderedDict`
to `dict`. It is used for a task's arguments, which must arrive as the caller passed them.

`nearest_value` also makes lossy conversions: a dataclass becomes a dict, and a `Path` a string. It is used for return
values, because the task has already done its work and should not fail over a type. `typed_values/` also uses it for
arguments whose types it restores later. `docs/use/typed-arguments.md` lists the conversions.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Mapping, Set
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any, cast
from uuid import UUID

from quorate.executor.errors import PayloadError
from quorate.executor.values.encoding.set_order import ordered_members

# Each function copies the content of a subclass's instance. `str(value)` would call the subclass's own `__str__`.
_COPIES: dict[Any, Callable[[Any], object]] = {
    bool: bool,
    int: int.__int__,
    float: float.__float__,
    str: str.__str__,
    bytes: bytes.__bytes__,
}
_SCALAR_TYPES = tuple(_COPIES)
_PLAIN = frozenset({type(None), bool, float, Decimal, UUID, date})  # every value of these types can be encoded
_LEAVES = _PLAIN | {int, datetime}
_TEXT_MODULES = ("ipaddress", "pydantic.networks")  # their address and URL types are converted to strings
DEPTH_MAX = 100
_TOO_DEEP = f"nested deeper than {DEPTH_MAX} (or it contains itself); flatten it"
PAYLOAD_BYTES_MAX = 900_000
_TOO_LARGE = (
    f"the encoded size exceeds the limit of {PAYLOAD_BYTES_MAX} bytes, with shared parts counted each time they appear; "
    "store the data elsewhere and send a reference to it"
)
# The *weight* of a value is a lower bound for its encoded size: one per item, and one per this many characters or bytes.
# Text is cheap to walk, so a payload that is only somewhat too long still gets an error with its exact size.
_LENGTH_PER_WEIGHT = 16


def is_plain(value: object) -> bool:
    """Return whether `value` can be encoded as it is."""
    return _first_problem(value, 0, [PAYLOAD_BYTES_MAX]) is None


def require_plain(value: object, path: str) -> None:
    """Raise `PayloadError` for the first part of `value` that cannot be encoded. `path` names `value` in the error."""
    if (problem := _first_problem(value, 0, [PAYLOAD_BYTES_MAX])) is not None:
        where, why = path if problem[1] is _TOO_LARGE else path + problem[0], problem[1]
        raise PayloadError(f"{where[:200] if why is _TOO_DEEP else where}: {why}")


def require_bounded(value: object, path: str) -> None:
    """Raise `PayloadError` if a value contains itself, or repeats shared parts so often that it could never be sent.

    Call this before any other walk of a value that is not plain. It visits each part once, whereas the other walks
    take exponential time for lists that each contain the next one twice.
    """
    weights: dict[int, tuple[object, int]] = {}  # by ID; keeping the part keeps its ID unique
    repeated = 0

    def weigh(part: Any, depth: int, has_serializer: bool) -> int:
        nonlocal repeated
        if known := weights.get(id(part)):
            if (repeated := repeated + known[1]) > PAYLOAD_BYTES_MAX:
                raise PayloadError(f"{path}: {_TOO_LARGE}")
            return known[1]
        if type(part) is str or type(part) is bytes:
            weight = len(part) // _LENGTH_PER_WEIGHT
        elif depth > DEPTH_MAX:
            if has_serializer:  # it may leave out the part that makes the cycle
                return 0
            raise PayloadError(f"{path}: {_TOO_DEEP}")
        else:
            inner, has_serializer = _parts_of(part), has_serializer or hasattr(type(part), "__pydantic_serializer__")
            weight = len(inner) + sum(
                weigh(one, depth + 1, has_serializer) for one in inner if type(one) not in _LEAVES
            )
        if weight:
            weights[id(part)] = part, weight
        return weight

    weigh(value, 0, False)


def _parts_of(value: Any) -> Collection[object]:
    """Return the values that a collection, an enum member or a model is sent with."""
    if isinstance(value, list | tuple | Set):
        return value
    if isinstance(value, Mapping):
        return list(value.values())
    if isinstance(value, Enum):
        return [value.value]
    if dataclasses.is_dataclass(kind := type(value)):
        return [getattr(value, field.name, None) for field in dataclasses.fields(kind)]
    if hasattr(kind, "__pydantic_fields_set__"):
        sent = [vars(value).get(name) for name, field in kind.__pydantic_fields__.items() if not field.exclude]
        return [*sent, *(value.__pydantic_extra__ or {}).values()]
    return ()


def _first_problem(value: Any, depth: int, weight_left: list[int]) -> tuple[str, str] | None:
    """Return the path below `value` and the reason. Paths are built only then, because they cost more than the checks.

    `weight_left` has one item, which the whole walk counts down.
    """
    kind = type(value)
    if kind is str or kind is bytes:
        if len(value) >= _LENGTH_PER_WEIGHT:
            weight_left[0] -= len(value) // _LENGTH_PER_WEIGHT
            if weight_left[0] < 0:
                return "", _TOO_LARGE
        try:
            if kind is str:
                value.encode()
        except UnicodeEncodeError as error:
            return "", f"the str is not valid Unicode ({error.reason}); send bytes"
    elif kind is int:
        if not -(2**63) <= value < 2**64:
            return "", "the int has more than 64 bits; send it as str or Decimal"
    elif kind in _PLAIN:
        pass
    elif kind is datetime:
        if value.utcoffset() is None:
            return "", "the datetime has no time zone; set one, such as tzinfo=timezone.utc"
    elif depth >= DEPTH_MAX:
        return "", _TOO_DEEP
    elif kind is list or kind is tuple:
        weight_left[0] -= len(value)
        if weight_left[0] < 0:
            return "", _TOO_LARGE
        for index, item in enumerate(value):
            if type(item) not in _PLAIN and (problem := _first_problem(item, depth + 1, weight_left)):
                return f"[{index}]{problem[0]}", problem[1]
    elif kind is dict:
        weight_left[0] -= len(value)
        if weight_left[0] < 0:
            return "", _TOO_LARGE
        for name, item in value.items():
            if type(name) is not str and type(name) is not int:
                return "", f"a dict key is a {type(name).__name__}; use str or int keys"
            if problem := _first_problem(name, depth + 1, weight_left):
                return f" key {name!r}", problem[1]
            if problem := _first_problem(item, depth + 1, weight_left):
                return f"[{name!r:.100}]{problem[0]}", problem[1]
    else:
        return "", f"a {kind.__module__}.{kind.__qualname__} cannot be sent; convert it first"
    return None


def equal_value(value: object, depth: int = 0) -> object:
    """Return an equal value of a supported type, or the value itself if there is none."""
    if isinstance(value, Mapping) and has_repeated_keys(value):
        return value
    return _convert_with(value, equal_value, depth)


def has_repeated_keys(mapping: Any) -> bool:
    """Return whether a key has several values, as in a query string. A dict would keep only one of them."""
    if type(mapping) is dict:
        return False
    if hasattr(type(mapping), "getlist"):  # Django, Werkzeug and Starlette
        return any(len(mapping.getlist(name)) > 1 for name in mapping)
    return len(dict(mapping.items())) < len(mapping)


def nearest_value(value: object, depth: int = 0) -> object:
    """Convert like `equal_value`, and also replace other types with their closest plain form."""
    if isinstance(value, Enum) and not isinstance(value, _SCALAR_TYPES):
        return nearest_value(value.value, depth + 1)
    if isinstance(value, PurePath | time) or type(value).__module__ in _TEXT_MODULES:
        return value.isoformat() if isinstance(value, time) else str(value)
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, Set):
        if depth > DEPTH_MAX:
            return list(value)
        return [plain for _, plain in ordered_members(value, lambda member: nearest_value(member, depth + 1))]
    if _is_array(value):
        value = cast(Any, value).tolist()
    elif dataclasses.is_dataclass(value) and not isinstance(value, type):
        value = {one.name: getattr(value, one.name) for one in dataclasses.fields(value)}
    elif callable(dump := getattr(value, "model_dump", None)) and not isinstance(value, type):  # pydantic
        value = dump()
    if isinstance(value, Mapping) and has_repeated_keys(value):
        return value
    if isinstance(value, Mapping) and len(renamed := {nearest_key(k): v for k, v in value.items()}) == len(value):
        value = renamed
    return _convert_with(value, nearest_value, depth)


def _is_array(value: Any) -> bool:
    """Return whether this is a numpy array of numbers or text."""
    return type(value).__module__ == "numpy" and type(value).__name__ == "ndarray" and value.dtype.kind in "biufU"


def nearest_key(name: object) -> object:
    """Convert a dict key to text or an integer. Any other key is left for the encoder to reject."""
    if type(name) is str:
        return name
    plain = nearest_value(name)
    if isinstance(plain, UUID | Decimal | date):
        return str(plain)
    return plain if isinstance(plain, str | int) else name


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
    return _equal_scalar(value)


def _equal_scalar(value: Any) -> object:
    """Convert a subclass of a built-in scalar type, a numpy scalar or a lazy string to the built-in type."""
    if value is None or type(value) in _COPIES:
        return value
    for base, copy in _COPIES.items():
        if isinstance(value, base):
            if isinstance(value, Enum) and isinstance(value.value, base):
                value = value.value
            # A proxy, such as Django's `SimpleLazyObject`, passes `isinstance` without being an instance.
            return copy(value if issubclass(type(value), base) else base(value))
    if type(value).__module__ == "numpy" and getattr(value, "shape", None) == ():
        item = value.item()
        return value if value.dtype.kind in "mM" and type(item) is int else item  # nanoseconds would lose their unit
    if hasattr(type(value), "casefold") and (value == str(value)) is True:  # such as `gettext_lazy` or `UserString`
        return str.__str__(str(value))
    return value
