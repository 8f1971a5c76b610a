"""Handlers for the tests of order keys. Each run appends its start and its end to a file."""

from __future__ import annotations

import os
import time
from pathlib import Path

from quorate.executor import Context, Retry, RetryLater, handler

NODE = os.environ.get("TEST_NODE", "node1")
PATIENT = Retry(max_attempts=100_000, base_s=0.05, cap_s=0.2)


def _run(log: str, context: Context, gate: str = "") -> None:
    with Path(log).open("a", buffering=1) as file:
        file.write(f"start {context.key} {NODE}\n")
        while gate and not Path(gate).exists():
            time.sleep(0.01)
        file.write(f"end {context.key} {NODE}\n")


@handler(lane="io-short")
def step(log: str, context: Context, gate: str = "") -> None:
    _run(log, context, gate)


@handler(lane="cpu-short")
def other_step(log: str, context: Context) -> None:
    _run(log, context)


@handler(lane="io-short", retry=PATIENT)
def fails_until(log: str, gate: str, context: Context) -> None:
    _run(log, context)
    if not Path(gate).exists():
        raise ConnectionError("not yet")


@handler(lane="io-short", retry=None)
def dies(log: str, context: Context) -> None:
    _run(log, context)
    raise ValueError("no")


@handler(lane="io-short", retry=None)
def dies_until(log: str, gate: str, context: Context) -> None:
    if not Path(gate).exists():
        raise ConnectionError("the database is down")
    _run(log, context)


@handler(lane="io-short")
def postponed(log: str) -> None:
    raise RetryLater(3600)


@handler(lane="io-short")
def reindex(log: str, edit: int, context: Context, gate: str = "") -> int:
    _run(log, context, gate)
    return edit


if NODE == "node4":

    @handler(lane="io-short")
    def lent_step(log: str, context: Context) -> None:
        _run(log, context)
