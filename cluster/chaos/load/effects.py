"""What the handlers of a chaos run share: their retry policy, and how they record and check an effect."""

from __future__ import annotations

import os
import time
from dataclasses import replace
from pathlib import Path

from quorate.executor import Context, Retry, checks

MANY_RETRIES = Retry(max_attempts=1000, base_s=0.1, cap_s=2.0)
# The run kills nodes and workers, so `TaskDied` is never the task's fault.
RETRY = replace(MANY_RETRIES, on={"TaskDied": MANY_RETRIES})
# How long a check allows for late writes of an interrupted run. It is short: a process that has exited writes no more.
SETTLE_S = 0.1


def now_s() -> float:
    """Return the machine's real time. `time.time` is subject to the node's clock faults."""
    return time.clock_gettime(time.CLOCK_REALTIME)


def write_effect(effects: str, task_type: str, number: int, context: Context, suffix: str = "") -> None:
    file = os.open(effects, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    try:
        os.write(file, f"{now_s():.6f} {context.key} {number} {task_type}{suffix}\n".encode())  # one atomic append
    finally:
        os.close(file)


def has_line(effects: str, task_type: str, number: int, work_s: float, context: Context, **_: object) -> bool:
    """Return whether this task's line is in the effects file."""
    file = Path(effects)
    return file.exists() and f" {context.key} {number} {task_type}\n" in file.read_text()


LINE_CHECK = checks.callback(has_line, settle_s=SETTLE_S)
