"""All output of the commands passes through here, where control characters in task data are escaped."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypeVar

import typer
from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from quorate.executor.internal_api import printable, printable_json

WIDTH = 140  # columns, when the output goes to a file or another program
Row = TypeVar("Row")
Columns = Mapping[str, Callable[[Row], object]]  # by title, the function that returns a row's cell


class PlainConsole(Console):
    """Shows every string literally: no markup, no emoji codes and no control characters."""

    def __init__(self, *, width: int | None = None) -> None:
        super().__init__(width=width, markup=False, emoji=False, highlight=False)

    def render_str(self, text: str, **options: Any) -> Text:
        return super().render_str(printable(text), **options)


def echo(text: object, *, err: bool = False, nl: bool = True) -> None:
    """Print a line to stdout, or to stderr."""
    typer.echo(printable(str(text)), err=err, nl=nl)


def new_table(
    *columns: str, rows: Iterable[Iterable[object]] = (), wrapped: Sequence[str] = (), **options: Any
) -> Table:
    """Return a table of `columns`, followed by the `wrapped` columns, which are the only ones whose text may wrap."""
    table = Table(*(Column(title, no_wrap=True) for title in columns), *wrapped, **options)
    for row in rows:
        table.add_row(*map(str, row))
    return table


def table_of(rows: Iterable[Row], columns: Columns[Row], wrapped: str = "", **options: Any) -> Table:
    """Return a table with a cell per row and column. Only the cells of the `wrapped` column may have several lines."""
    table = Table(*(Column(title, no_wrap=title != wrapped) for title in columns), **options)
    for row in rows:
        table.add_row(*(str(cell(row)) for cell in columns.values()))
    return table


def print_table(table: Table) -> None:
    """Print a table as wide as the terminal, or `WIDTH` columns wide into a file or pipe."""
    PlainConsole(width=None if sys.stdout.isatty() else WIDTH).print(table)


def print_json(value: Any) -> None:
    """Print one line of JSON with the exact strings. Values that JSON lacks (dates, decimals) become strings."""
    typer.echo(printable_json(json.dumps(value, default=_as_text, ensure_ascii=False)))


def print_either(json_output: bool, value: Any, text: object) -> None:
    """Print `value` as JSON if --json was given, and otherwise `text`."""
    if json_output:
        print_json(value)
    else:
        echo(text)


def counted(count: int, noun: str) -> str:
    """Return "1 task" or "2 tasks"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def _as_text(value: Any) -> str:
    return value.hex() if isinstance(value, bytes) else str(value)
