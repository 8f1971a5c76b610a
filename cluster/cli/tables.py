"""Prints tables, with control characters escaped. Commands that print none start without importing Rich."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypeVar

from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from quorate.executor.internal_api import printable

WIDTH = 180  # columns, when the output goes to a file or another program
Row = TypeVar("Row")
Columns = Mapping[str, Callable[[Row], object]]  # by title, the function that returns a row's cell


class PlainConsole(Console):
    """Shows every string literally: no markup, no emoji codes and no control characters."""

    def __init__(self, *, width: int | None = None) -> None:
        super().__init__(width=width, markup=False, emoji=False, highlight=False)

    def render_str(self, text: str, **options: Any) -> Text:
        return super().render_str(printable(text), **options)


def new_table(
    *columns: str, rows: Iterable[Iterable[object]] = (), wrapped: Sequence[str] = (), **options: Any
) -> Table:
    """Return a table of `columns`, followed by the `wrapped` columns, which are the only ones whose text may wrap."""
    table = Table(*(Column(title, no_wrap=True) for title in columns), *wrapped, **options)
    for row in rows:
        table.add_row(*map(str, row))
    return table


def table_of(rows: Iterable[Row], columns: Columns[Row], *wrapped: str, **options: Any) -> Table:
    """Return a table with a cell per row and column. Only the cells of the `wrapped` columns may be wrapped."""
    table = Table(
        *(Column(title, overflow="fold") if title in wrapped else Column(title, no_wrap=True) for title in columns),
        **options,
    )
    for row in rows:
        table.add_row(*(str(cell(row)) for cell in columns.values()))
    return table


def print_table(table: Table) -> None:
    """Print a table as wide as the terminal, or `WIDTH` columns wide into a file or pipe."""
    PlainConsole(width=None if sys.stdout.isatty() else WIDTH).print(table)
