"""Handlers for each guarantee. Runs, effects and checks are logged in one file per key."""

from __future__ import annotations

import os
import time
from pathlib import Path

from quorate.executor import Context, Retry, handler

SOON = Retry(max_attempts=4, base_s=0.05, cap_s=0.1)


def note(folder: str, key: int, line: str) -> None:
    with open(Path(folder) / str(key), "a") as lines:
        lines.write(f"{line}\n")


def has_effect(folder: str, key: int) -> bool:
    path = Path(folder) / str(key)
    return path.exists() and "effect" in path.read_text().split()


def _hang(folder: str, key: int) -> None:
    note(folder, key, f"pid-{os.getpid()}")
    time.sleep(600)


def did_it(folder: str, how: str, context: Context) -> bool:
    answer = has_effect(folder, context.key)
    note(folder, context.key, f"check-{answer}")
    return answer


@handler(guarantee="exactly-once", check=did_it, settle_s=0.2, retry=SOON)
def once(folder: str, how: str, context: Context) -> str:
    note(folder, context.key, f"run-{context.attempt}")
    if how == "raises-before" and context.attempt == 1:
        raise ConnectionError("nobody there")
    note(folder, context.key, "effect")
    if context.attempt == 1:
        if how == "raises-after":
            raise ConnectionError("the answer was lost")
        if how == "dies-after":
            os._exit(3)
        if how == "hangs-after":
            _hang(folder, context.key)
    return f"attempt {context.attempt}"


@handler(guarantee="exactly-once", check=did_it, check_when="always", settle_s=600.0, retry=SOON)
def always_asked(folder: str, how: str, context: Context) -> None:
    note(folder, context.key, f"run-{context.attempt}")


@handler(guarantee="at-most-once", retry=SOON)
def at_most_once(folder: str, how: str, context: Context) -> None:
    note(folder, context.key, f"run-{context.attempt}")
    if how == "raises":
        raise ConnectionError("nobody there")
    if how == "dies":
        os._exit(3)
    if how == "hangs":
        _hang(folder, context.key)


@handler(check=did_it, settle_s=0.2, retry=SOON)
def at_least_once(folder: str, how: str, context: Context) -> None:
    note(folder, context.key, f"run-{context.attempt}")
    note(folder, context.key, "effect")
    if how == "raises-after" and context.attempt == 1:
        raise ConnectionError("the answer was lost")
