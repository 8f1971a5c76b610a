"""A handler that appends its start time, key and attempt number to a file."""

from __future__ import annotations

import time
from pathlib import Path

from quorate.executor import Context, handler


@handler(lane="cpu-short")
def note(file: str, work_s: float, context: Context) -> None:
    with Path(file).open("a") as runs:
        runs.write(f"{time.time()} {context.key} {context.attempt}\n")
    if work_s:  # even a sleep of zero gives up the core, which takes milliseconds on a busy machine
        time.sleep(work_s)
