"""Handlers with results of various sizes, and handlers for testing submits that override the guarantee."""

from __future__ import annotations

import time
from pathlib import Path

from quorate.executor import RetryLater, handler


@handler
def doubled(number: int) -> int:
    return 2 * number


@handler
def nothing() -> None:
    return None


@handler(retry=None)
def broken() -> None:
    raise ValueError("broken")


@handler
def large(letter: str, size: int) -> str:
    return letter * size


def was_paid(*_: object) -> bool:
    return False


@handler(check=was_paid)
def pay(order: int) -> None:
    """Uses the default guarantee, and has a check."""


@handler
def tidy(order: int) -> None:
    """Uses the default guarantee, and has no check."""


@handler(guarantee="at-least-once")
def count(order: int) -> None:
    """Declares its own guarantee."""


@handler
def later(folder: str) -> None:
    """Ask for a retry in ten minutes, unless the file `well` exists."""
    if not (Path(folder) / "well").exists():
        raise RetryLater(600.0)


@handler(guarantee="exactly-once", check=was_paid)
def holds(folder: str) -> None:
    """Run until the file `well` exists."""
    while not (Path(folder) / "well").exists():
        time.sleep(0.05)
