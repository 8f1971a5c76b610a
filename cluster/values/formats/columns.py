"""Columns of values, which cost no time per row if all their values are equal."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import reduce
from itertools import repeat
from operator import iadd
from typing import Any, TypeVar

Value = TypeVar("Value")


@dataclass(slots=True)
class Repeated(Sequence[Value]):
    """A column that has one value `length` times."""

    value: Value
    length: int

    def __len__(self) -> int:
        return self.length

    def __iter__(self) -> Iterator[Value]:
        return repeat(self.value, self.length)

    def __getitem__(self, index: int | slice) -> Any:
        rows = range(self.length)[index]
        return Repeated(self.value, len(rows)) if isinstance(rows, range) else self.value


def is_constant(column: Sequence[object]) -> bool:
    """Return whether all values of a column, which must not be empty, are equal."""
    return isinstance(column, Repeated) or (column[0] == column[-1] and column.count(column[0]) == len(column))


def collapsed(column: Sequence[Value]) -> Sequence[Value]:
    return Repeated(column[0], len(column)) if is_constant(column) else column


def mapped(function: Callable[[Any], Value], column: Sequence[Any]) -> Sequence[Value]:
    if isinstance(column, Repeated):
        return Repeated(function(column.value), column.length)
    return list(map(function, column))


def has_any(column: Sequence[object]) -> bool:
    return bool(column.value) if isinstance(column, Repeated) else any(column)


def joined(parts: Sequence[Sequence[Value]]) -> Sequence[Value]:
    """Concatenate columns, none of which is empty."""
    first = parts[0][0]
    if all((isinstance(part, Repeated) or len(part) == 1) and part[0] == first for part in parts):
        return Repeated(first, sum(map(len, parts)))
    return reduce(iadd, parts, list[Value]())
