"""Builds the types that have neither fields nor items, such as enums, dates and paths, from plain values."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any
from uuid import UUID

from quorate.executor.values.typed_values.flattening import flatten
from quorate.executor.values.typed_values.mismatch import Mismatch, expected

# How a scalar is built from a plain value of another type, by (scalar type, plain type).
_PARSERS: dict[tuple[type, type], Callable[[Any], object]] = {
    (float, int): float,
    (Decimal, str): Decimal,
    (Decimal, int): Decimal,
    (Decimal, float): lambda number: Decimal(repr(number)),
    (UUID, str): UUID,
    (datetime, str): datetime.fromisoformat,
    (date, str): date.fromisoformat,
    (time, str): time.fromisoformat,
    (timedelta, int): lambda seconds: timedelta(seconds=seconds),
    (timedelta, float): lambda seconds: timedelta(seconds=seconds),
}


def convert_scalar(value: Any, target: type, path: str) -> Any:
    """Convert a value to an enum, or to a class that has neither fields nor items."""
    if issubclass(target, Enum):
        with suppress(ValueError, TypeError):
            return target(value)
        return convert_choice(value, tuple(target), path)
    # `datetime` is a subclass of `date`, but is not accepted as one because the two cannot be compared.
    is_datetime_for_date = type(value) is datetime and target is date
    if getattr(target, "_is_protocol", False) or (isinstance(value, target) and not is_datetime_for_date):
        return value
    parser = _PARSERS.get((target, type(value)))
    # Subclasses of the basic types, paths and IP addresses are built by calling the class with the value.
    is_subclass = type(value) in (str, bytes, int, float) and issubclass(target, type(value)) and target is not bool
    if is_subclass or (type(value) is str and (issubclass(target, PurePath) or target.__module__ == "ipaddress")):
        parser = target
    if parser is None:
        raise expected(target, value, path)
    try:
        parsed = parser(value)
    except (ValueError, TypeError, ArithmeticError):
        raise expected(target, value, path) from None
    if isinstance(parsed, datetime) and parsed.utcoffset() is None:
        raise Mismatch(f"{path}: {value!r} has no time zone; add an offset, such as Z or +01:00")
    return parsed


def convert_choice(value: object, choices: tuple[object, ...], path: str) -> object:
    """Return the literal or enum member whose plain form is `value`."""
    plain = [flatten(choice) for choice in choices]
    for choice, plain_choice in zip(choices, plain, strict=True):
        if type(plain_choice) is type(value) and plain_choice == value:
            return choice
    raise Mismatch(f"{path}: expected one of {plain!r:.200}, but got {value!r:.60}")
