"""Handlers that fail until a file exists. Each effect is a line in a file named after the task's key."""

from __future__ import annotations

import time
from pathlib import Path

from quorate.executor import Context, Retry, handler
from tests.integration.limits.steered_handlers import leave_effect


class StillBroken(Exception):
    """Raised until the file exists."""


@handler(retry=Retry(max_attempts=1))
def fails(folder: str, repaired: str, context: Context) -> None:
    if not Path(repaired).exists():
        raise StillBroken(f"{Path(repaired).name} is not there")
    leave_effect(folder, context.key)


@handler(retry=Retry(max_attempts=1))
def fails_otherwise(folder: str, context: Context) -> None:
    raise ValueError("never well")


def was_paid(folder: str, context: Context) -> bool:
    return (Path(folder) / str(context.key)).exists()


@handler(guarantee="exactly-once", check=was_paid, settle_s=0.1, retry=Retry(max_attempts=1))
def pays(folder: str, context: Context) -> None:
    leave_effect(folder, context.key)
    raise ConnectionError("nobody heard that it is paid")


@handler
def works(folder: str, context: Context) -> int:
    leave_effect(folder, context.key)
    return context.key


def was_paid_slowly(folder: str, gate: str, context: Context) -> bool:
    """Announce the check, and answer once the gate is open."""
    Path(f"{gate}-asked").touch()
    while not Path(gate).exists():
        time.sleep(0.01)
    return was_paid(folder, context)


@handler(guarantee="exactly-once", check=was_paid_slowly, settle_s=0.1, retry=None)
def pays_with_a_slow_check(folder: str, gate: str, context: Context) -> None:
    pays(folder, context)
