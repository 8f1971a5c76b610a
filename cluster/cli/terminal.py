"""Prints the lines and JSON of all commands, and escapes control characters in task data."""

from __future__ import annotations

import json
from typing import Any

import typer

from quorate.executor.internal_api import printable, printable_json


def echo(text: object, *, err: bool = False, nl: bool = True) -> None:
    """Print a line to stdout, or to stderr."""
    typer.echo(printable(str(text)), err=err, nl=nl)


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
