"""Orders the members of a set, so that equal sets have the same encoding in every process.

Python iterates over a set in the order of its hash table, which depends on the order of insertion and, for text, on
the process. Idempotency keys are derived from the encoding, so the order that is defined here must never change.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

from quorate.executor.values.encoding.time_zones import zone_name

_NUMBERS = frozenset({bool, int, float, Decimal})


class _VaryingHash(Exception):
    """The hash of a value differs between processes."""


def ordered_members(members: Set[Any], to_plain: Callable[[Any], object]) -> list[tuple[Any, Any]]:
    """Return each member with its plain form. Other sets than the built-in ones, such as `dict.keys()`, have an order."""
    pairs = [(member, to_plain(member)) for member in members]
    if not isinstance(members, set | frozenset):
        return pairs
    try:
        pairs.sort(key=lambda pair: _sort_key(pair[1]))
    except RecursionError:  # a member contains itself, which the encoder reports
        return pairs
    # Version 0.4 sent the order of the hash table, which for numbers and UUIDs is the same in every process. Their
    # idempotency keys stay valid if they keep that order, here for a table that is filled in ascending order.
    by_hashed: dict[object, list[tuple[Any, Any]]] = {}
    try:
        for pair in pairs:
            by_hashed.setdefault(_hashed_form(pair[1]), []).append(pair)
    except _VaryingHash:
        return pairs
    return [pair for hashed in set(iter(by_hashed)) for pair in by_hashed[hashed]]  # `set(dict)` sizes it otherwise


def _sort_key(plain: Any) -> tuple[Any, ...]:
    """Return a key that can be compared with that of any other plain value."""
    kind = type(plain)
    if kind is str or kind is bytes or kind is UUID:
        return kind.__name__, plain
    if _is_number(plain):
        return "number", kind is Decimal, plain, kind.__name__
    if kind is list:
        return "list", [_sort_key(item) for item in plain]
    if kind is dict:
        return "dict", [(_sort_key(name), _sort_key(item)) for name, item in plain.items()]
    if kind is datetime:
        return "datetime", plain.isoformat(), zone_name(plain)
    return "other", kind.__name__, str(plain) if kind in (date, float, Decimal) else ""


def _hashed_form(plain: Any) -> object:
    """Return a value with the hash of the member that `plain` stands for. A frozen model hashes a tuple of its fields."""
    if type(plain) is list or type(plain) is dict:
        return tuple(map(_hashed_form, plain.values() if type(plain) is dict else plain))
    if type(plain) is UUID or _is_number(plain):
        return plain
    raise _VaryingHash


def _is_number(plain: Any) -> bool:
    """Return whether this is a number other than NaN, which can be neither sorted nor hashed by value."""
    return type(plain) in _NUMBERS and not (plain.is_nan() if type(plain) is Decimal else plain != plain)
