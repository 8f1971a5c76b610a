"""Validate the arguments of `KeyService` calls on the caller's thread (pure).

Calls share Raft entries, so a value that cannot be encoded would otherwise fail other callers' calls too. Each function
returns the value in the form that the ledger needs, or raises `InvalidArgument`.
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
    try:
        return kind(value)
    except ValueError:
        choices = (one.value if isinstance(one.value, str) else f"{kind.__name__}.{one.name}" for one in kind)
        reject(name, f"one of {', '.join(choices)}", value)


def timeout(timeout_s: float) -> float:
    """Return the timeout limited to what a lock can wait for. A negative timeout has already expired."""
    if not isinstance(timeout_s, (float, int)) or timeout_s != timeout_s:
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
    found = sequence("keys", values)
    if not isinstance(found, range) and set(map(type, found)) != {int}:
        for key in found:
            integer("each key", key)
    return found


def pairs(values: Iterable[Any]) -> Sequence[tuple[int, int]]:
    found = sequence("pairs", values)
    are_tuples = set(map(type, found)) == {tuple} and set(map(len, found)) == {2}
    if are_tuples and set(map(type, chain.from_iterable(found))) == {int}:
        return found
    for pair in found:
        if not (isinstance(pair, (tuple, list)) and len(pair) == 2 and all(map(_is_integer, pair))):
            raise InvalidArgument(
                f"expected (key, attempt) pairs of integers, such as [(5, 0)], but one item is {reprlib.repr(pair)}"
            )
    return [(key, attempt) for key, attempt in found]


def keys_or_pairs(values: Iterable[Any]) -> Sequence[Any]:
    found = sequence("keys", values)
    return pairs(found) if found and isinstance(found[0], (tuple, list)) else keys(found)


def bounds(ranges: Iterable[range]) -> list[int]:
    """Return `[start, stop, start, stop, ...]` of the ranges that are not empty."""
    found: list[int] = []
    for part in sequence("keys", ranges):
        if not isinstance(part, range) or part.step != 1:
            reject("each item of keys", "a range with step 1", part)
        if part:
            if part.start < (found[-1] if found else 0):
                reject("the ranges of keys", "ascending, not overlapping and not negative", part)
            found += (part.start, part.stop)
    return found


def _is_integer(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)
