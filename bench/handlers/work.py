"""The functions that the benchmarks run as tasks.

They append timestamped events to `file`, which the benchmark reads afterward.
"""

from __future__ import annotations

import os
import time

from bench.harness.task_events import Event, record_event

LONG_S = 1.0
RELEASE_EVERY_S = 0.05
FAIRNESS_TASK_S = 0.5


def note_start(submitted_ns: int, file: str) -> None:
    """Record the submit time and the start time of a short task, both on the monotonic clock."""
    record_event(file, Event.SHORT_STARTED, submitted_ns)


def note_due(due_ms: int, file: str) -> None:
    """Record the due time and the start time of a delayed task, both on the wall clock."""
    now_ns = time.time_ns()
    record_event(file, Event.SHORT_STARTED, due_ms * 1_000_000, now_ns)


def sleep_long(number: int, file: str) -> None:
    record_event(file, Event.LONG_STARTED, number)
    time.sleep(LONG_S)
    record_event(file, Event.LONG_ENDED, number)


def burn_long(number: int, file: str) -> None:
    record_event(file, Event.LONG_STARTED, number)
    burn(LONG_S)
    record_event(file, Event.LONG_ENDED, number)


def burn(cpu_s: float) -> None:
    """Use `cpu_s` seconds of CPU time, however long that takes on a busy machine."""
    until = time.thread_time() + cpu_s
    while time.thread_time() < until:
        for _ in range(1000):
            pass


def occupy(submitted_ns: int, file: str, seconds: float, release: str = "") -> None:
    """Record the start in `file`, and sleep for `seconds` or until the file `release` exists."""
    note_start(submitted_ns, file)
    until = time.monotonic() + seconds
    while (left_s := until - time.monotonic()) > 0 and not (release and os.path.exists(release)):
        time.sleep(min(left_s, RELEASE_EVERY_S) if release else left_s)
