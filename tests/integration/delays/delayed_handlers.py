"""A handler that appends its start time, key and attempt number to a file."""

from __future__ import annotations

import os
import time
from functools import cache

from quorate.executor import Context, handler


@cache
def _descriptor(file: str) -> int:
    """Open the file once per worker. Opening it for each of 100,000 runs would take most of a test's CPU time."""
    return os.open(file, os.O_WRONLY | os.O_APPEND | os.O_CREAT)


@handler(lane="cpu-short")
def note(file: str, work_s: float, context: Context) -> None:
    os.write(_descriptor(file), f"{time.time()} {context.key} {context.attempt}\n".encode())
    if work_s:  # even a sleep of zero gives up the core, which takes milliseconds on a busy machine
        time.sleep(work_s)
