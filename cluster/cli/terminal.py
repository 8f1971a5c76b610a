"""All output of the commands passes through here, where control characters in task data are escaped."""

from __future__ import annotations

import json
import sys
from typing import Any

import typer
from rich.console import Console
from rich.table import Table
from rich.text import Text

from quorate.executor.internal_api import printable, printable_json

WIDTH = 140  # columns, when the output goes to a file or another program


class PlainConsole(Console):
    """Shows every string literally: no markup, no emoji codes and no control characters."""

    def __init__(self, *, width: int | None = None) -> None:
        super().__init__(width=width, markup=False, emoji=False, highlight=False)

    def render_str(self, text: str, **options: Any) -> Text:
        return super().render_str(printable(text), **options)


def echo(text: object, *, err: bool = False, nl: bool = True) -> None:
    """Print a line to stdout, or to stderr."""
    typer.echo(printable(str(text)), err=err, nl=nl)


def print_table(table: Table) -> None:
    """Print a table as wide as the terminal, or `WIDTH` columns wide into a file or pipe."""
    PlainConsole(width=None if sys.stdout.isatty() else WIDTH).print(table)


def print_json(value: Any) -> None:
    """Print one line of JSON with the exact strings. Values that JSON lacks (dates, decimals) become strings."""
    typer.echo(printable_json(json.dumps(value, default=_as_text, ensure_ascii=False)))


def counted(count: int, noun: str) -> str:
    """Return "1 task" or "2 tasks"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def _as_text(value: Any) -> str:
    return value.hex() if isinstance(value, bytes) else str(value)
