"""Handlers for the schedule tests. Each run writes to a file named after its fire time."""

from __future__ import annotations

import time
from datetime import datetime
from pathlib import Path

from quorate.executor import Context, handler


def file_of(folder: str, fire_time: datetime) -> Path:
    return Path(folder) / str(round(fire_time.timestamp() * 1000))


def has_ticked(folder: str, fire_time: datetime, context: Context) -> bool:
    path = file_of(folder, fire_time)
    return path.exists() and str(context.key) in path.read_text().split()


@handler(guarantee="exactly-once", check=has_ticked, settle_s=0.5)
def tick(folder: str, fire_time: datetime, context: Context) -> None:
    with file_of(folder, fire_time).open("a") as lines:
        lines.write(f"{context.key}\n")


@handler
def last(folder: str, fire_time: datetime, for_s: float) -> None:
    """Sleep for `for_s` seconds, and record the start and end times."""
    path = file_of(folder, fire_time)
    path.write_text(f"{time.time()}\n")
    time.sleep(for_s)
    with path.open("a") as lines:
        lines.write(f"{time.time()}\n")
