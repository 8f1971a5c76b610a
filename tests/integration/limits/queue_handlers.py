"""Handlers for the tests of queue inspection."""

from __future__ import annotations

import time
from pathlib import Path

from quorate import Context, Retry, RetryLater, handler


@handler
def mail(number: int) -> None: ...


@handler
def thumbnail(number: int) -> None: ...


@handler
def metered(number: int) -> None: ...


@handler(lane="io-long")
def export(number: int, gate: str) -> None:
    """Run until the file `gate` exists."""
    while not Path(gate).exists():
        time.sleep(0.05)


@handler
def look_up(effects: str, failures: int, context: Context) -> int:
    """Note each run in a file, and fail the first `failures` attempts with a retry in an hour or two."""
    with Path(effects).open("a") as file:
        file.write(f"{context.key}\n")
    if context.attempt <= failures:
        try:
            return {"known": 1}["customer"]
        except KeyError as error:
            raise RetryLater(3600 * context.attempt, f"no customer in attempt {context.attempt}") from error
    return context.attempt


@handler(retry=Retry(base_s=30_000_000, cap_s=30_000_000))  # with jitter, so the retry is almost never due by itself
def always_fails() -> None:
    raise KeyError("customer")


@handler(retry=None)
def fails_once() -> None:
    raise KeyError("order")
