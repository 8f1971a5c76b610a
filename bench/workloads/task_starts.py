"""Measures how long submitted tasks wait until their handler starts."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path

from bench.harness.open_loop import open_loop
from bench.harness.task_events import read_events
from quorate.cluster.client.client import Client

THREADS = 16  # at 1,000 tasks per second, each thread then has 16 ms for a submit before its next one is due
STARTED_WITHIN_S = 60.0
POLL_INTERVAL_S = 0.05


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadLatencies:
    """Sorted waits until the handler started, measured from the submit call and from the time that call was due."""

    waits_s: list[float]
    due_waits_s: list[float]
    late_p99_ms: float  # how late the submit calls started
    took_p50_ms: float  # duration of a submit call


def load(client: Client, file: Path, per_s: float, seconds: float) -> LoadLatencies:
    """Submit tasks at a steady rate, and wait until each has recorded its start in `file`."""
    due_at: dict[int, float] = {}  # by the time of the call in ns, which identifies the task

    def submit(due: float) -> None:
        called_ns = time.monotonic_ns()
        due_at[called_ns] = due
        client.submit("note_start", called_ns, str(file))

    sent = open_loop(submit, per_s=per_s, seconds=seconds, threads=THREADS)
    if sent.failed:
        raise RuntimeError(f"{sent.failed} of {sent.count} submits failed: {sent.why}")
    started = first_starts(file, sent.count)
    return LoadLatencies(
        waits_s=sorted(at - called_ns / 1e9 for called_ns, at in started.items()),
        due_waits_s=sorted(at - due_at[called_ns] for called_ns, at in started.items()),
        late_p99_ms=sent.late_p99_ms,
        took_p50_ms=sent.took_p50_ms,
    )


def started_waits(file: Path, count: int) -> list[float]:
    """Wait for all tasks to start, and return their sorted waits from submit call to start."""
    return sorted(at - called_ns / 1e9 for called_ns, at in first_starts(file, count).items())


def first_starts(file: Path, count: int, within_s: float = STARTED_WITHIN_S) -> dict[int, float]:
    """Wait for all tasks to start, and return each one's first start in seconds, by its submit time in ns."""
    deadline = time.monotonic() + within_s
    while True:
        first: dict[int, float] = {}
        for record in read_events(file):
            first.setdefault(record.number, record.at_ns / 1e9)
        if len(first) >= count:
            return first
        if time.monotonic() > deadline:
            raise RuntimeError(f"{len(first)} of {count} tasks had started after {within_s:g} s")
        time.sleep(POLL_INTERVAL_S)
