"""Handlers for tasks whose earlier attempt has an unknown outcome. Runs and checks are logged in one file per key."""

from __future__ import annotations

from pathlib import Path

from quorate.executor import Context, handler


def note(folder: str, key: int, line: str) -> None:
    with open(Path(folder) / str(key), "a") as lines:
        lines.write(f"{line}\n")


def never_knows(folder: str, context: Context) -> None:
    note(folder, context.key, "check")


@handler(guarantee="exactly-once", check=never_knows)
def once(folder: str, context: Context) -> None:
    note(folder, context.key, f"run-{context.attempt}")


@handler(guarantee="at-most-once")
def at_most_once(folder: str, context: Context) -> None:
    note(folder, context.key, f"run-{context.attempt}")


@handler
def at_least_once(folder: str, context: Context) -> None:
    note(folder, context.key, f"run-{context.attempt}")
