"""Validate the arguments of `KeyService` calls on the caller's thread.

Calls share Raft entries, so a value that cannot be encoded would otherwise fail other callers' calls too. Each function
returns the value in the form that the ledger needs, or raises `InvalidArgument`.

The parameter `name` is the argument's name in the error message.
"""

from __future__ import annotations

import enum
import reprlib
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Any, NoReturn, TypeVar

from quorate.consensus.errors import InvalidArgument

Member = TypeVar("Member", bound=enum.Enum)
NUMBER_MAX = 2**63 - 1
TIMEOUT_MAX_S = 366 * 86_400.0  # locks cannot wait for infinity


def reject(name: str, expected: str, value: object) -> NoReturn:
    raise InvalidArgument(f"{name} must be {expected}, got {reprlib.repr(value)}")


def integer(name: str, value: int) -> int:
    if not _is_integer(value):
        reject(name, "an integer", value)
    return value


def bounded(name: str, value: int, lowest: int = 0, highest: int = NUMBER_MAX) -> int:
    if not lowest <= integer(name, value) <= highest:
        reject(name, f"between {lowest} and {highest}", value)
    return value


def text(name: str, value: str) -> str:
    if not isinstance(value, str):
        reject(name, "a string", value)
    try:
        value.encode()
    except UnicodeEncodeError:
        reject(name, "valid Unicode without surrogates", value)
    return value


def member(name: str, kind: type[Member], value: object) -> Member:
    """Return the member of the enum `kind` that `value` is or names."""
    try:
        return kind(value)
    except ValueError:
        choices = (
            choice.value if isinstance(choice.value, str) else f"{kind.__name__}.{choice.name}" for choice in kind
        )
        reject(name, f"one of {', '.join(choices)}", value)


def timeout(timeout_s: float) -> float:
    """Return the timeout limited to what a lock can wait for. A negative timeout has already expired."""
    if not isinstance(timeout_s, (float, int)) or timeout_s != timeout_s:  # NaN differs from itself
        reject("timeout_s", "a number of seconds", timeout_s)
    return timeout_s if 0 <= timeout_s <= TIMEOUT_MAX_S else min(max(timeout_s, 0.0), TIMEOUT_MAX_S)


def sequence(name: str, values: Iterable[Any]) -> Sequence[Any]:
    """Return a copy, because the caller may change a list while the call is in flight."""
    if isinstance(values, (range, tuple)):
        return values
    if type(values) is not list and (isinstance(values, (str, bytes, bytearray)) or not isinstance(values, Iterable)):
        reject(name, "a sequence, such as a list", values)
    return list(values)


def keys(values: Iterable[int]) -> Sequence[int]:
    """Return a sequence of integer keys. Items are checked individually only if some are not plain `int`."""
    checked = sequence("keys", values)
    if not isinstance(checked, range) and set(map(type, checked)) != {int}:
        for key in checked:
            integer("each key", key)
    return checked


def pairs(values: Iterable[Any]) -> Sequence[tuple[int, int]]:
    """Return a sequence of `(key, attempt)` tuples."""
    checked = sequence("pairs", values)
    # Fast path: the items are already tuples of two plain integers.
    are_tuples = set(map(type, checked)) == {tuple} and set(map(len, checked)) == {2}
    if are_tuples and set(map(type, chain.from_iterable(checked))) == {int}:
        return checked
    for pair in checked:
        if not (isinstance(pair, (tuple, list)) and len(pair) == 2 and all(map(_is_integer, pair))):
            raise InvalidArgument(
                f"expected (key, attempt) pairs of integers, such as [(5, 0)], but one item is {reprlib.repr(pair)}"
            )
    return [(key, attempt) for key, attempt in checked]


def keys_or_pairs(values: Iterable[Any]) -> Sequence[Any]:
    """Validate the values as `pairs` if the first item is a pair, otherwise as `keys`."""
    checked = sequence("keys", values)
    return pairs(checked) if checked and isinstance(checked[0], (tuple, list)) else keys(checked)


def bounds(ranges: Iterable[range]) -> list[int]:
    """Return `[start, stop, start, stop, ...]` of the ranges that are not empty."""
    checked: list[int] = []
    for part in sequence("keys", ranges):
        if not isinstance(part, range) or part.step != 1:
            reject("each item of keys", "a range with step 1", part)
        if part:
            if part.start < (checked[-1] if checked else 0):
                reject("the ranges of keys", "ascending, not overlapping and not negative", part)
            checked += (part.start, part.stop)
    return checked


def _is_integer(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)
