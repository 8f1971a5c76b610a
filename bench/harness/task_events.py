"""Records task events for a benchmark, as fixed-size records that any process appends atomically to one file.

All processes share the machine's monotonic clock, so a submit time can be compared with a handler's start time.
"""

from __future__ import annotations

import os
import struct
import time
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple


class Event(IntEnum):
    """What happened to a task."""

    SHORT_STARTED = 0
    LONG_STARTED = 1
    LONG_ENDED = 2
    RAN = 3


class EventRecord(NamedTuple):
    """One event of a task.

    `number` is a long task's sequence number, the key for `RAN`, a delayed task's due time, or otherwise the submit
    time. Times are in nanoseconds: wall-clock for a delayed task, and monotonic for all others.

    A key is the integer ID of a task. `at_ns` is when the event happened.
    """

    event: Event
    number: int
    at_ns: int

    @property
    def wait_s(self) -> float:
        """The time from the submit call, or from the due time, until the handler started."""
        return (self.at_ns - self.number) / 1e9


_RECORD = struct.Struct("<BQQ")
_open_files: dict[str, int] = {}  # file descriptors by path, kept open for the life of the process


def record_event(file: str, event: Event, number: int, at_ns: int = 0) -> None:
    """Append an event to `file`. `at_ns` defaults to the current monotonic time."""
    at_ns = at_ns or time.monotonic_ns()
    if file not in _open_files:
        _open_files[file] = os.open(file, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    os.write(_open_files[file], _RECORD.pack(event, number, at_ns))


def read_events(file: Path) -> list[EventRecord]:
    """Return the events in the order of writing, omitting an incomplete last record."""
    if not file.exists():
        return []
    data = file.read_bytes()
    complete = data[: len(data) // _RECORD.size * _RECORD.size]
    return [EventRecord(Event(event), number, at_ns) for event, number, at_ns in _RECORD.iter_unpack(complete)]
