"""Handlers for the guarantee, recovery and failover benchmarks, in exactly-once and at-least-once variants.

A task's effect is a record in a file, with the task's key (its integer ID) and the time. An exactly-once task is
claimed by one node before it runs. If that node dies, another calls the handler's *check*, which returns whether the
effect has happened, and runs the task again if not. Handlers without a `guarantee` are at-least-once. `lane` declares
whether a handler's tasks are short or long, and whether they compute or wait.

A check normally waits `settle_s` for a late effect to appear. One that is declared with `is_fencing` is called without
that wait.
"""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path

from bench.handlers.work import burn, note_start
from bench.harness.task_events import Event, read_events, record_event
from quorate.executor import Context, checks, handler

CHECK_S = 0.001
WORK_S = 0.002
FOREVER_S = 3_600.0
SETTLE_S = 0.5  # time for the last write of a killed process to reach the file


def record_effect(file: str, key: int) -> None:
    record_event(file, Event.RAN, key)


def read_effects(file: Path) -> list[tuple[int, float]]:
    """Return (key, monotonic seconds) for each effect, in the order of writing."""
    return [(record.number, record.at_ns / 1e9) for record in read_events(file)]


@handler(lane="cpu-short")
def record_run(file: str, context: Context) -> None:
    """Record that this task ran."""
    record_effect(file, context.key)


def _never_happened() -> bool:
    """Report that the effect has not happened, because a no-op task has none."""
    return False


@handler(lane="cpu-short", guarantee="exactly-once", check=checks.callback(_never_happened, is_fencing=True))
def noop_once() -> None:
    return None


@handler(lane="cpu-short")
def start_repeatable(submitted_ns: int, file: str) -> None:
    """Record when this task started, for measuring latency."""
    note_start(submitted_ns, file)


def _not_started(submitted_ns: int, file: str) -> bool:
    return False


@handler(lane="cpu-short", guarantee="exactly-once", check=checks.callback(_not_started, is_fencing=True))
def start_once(submitted_ns: int, file: str) -> None:
    """Like `start_repeatable`, but exactly-once."""
    note_start(submitted_ns, file)


def _record_check(gate: str, checks_file: str, context: Context) -> bool:
    """Record the time of this check, take 1 ms, and report that the effect has not happened."""
    record_effect(checks_file, context.key)
    time.sleep(CHECK_S)
    return False


@handler(lane="io-long", guarantee="exactly-once", check=checks.callback(_record_check, is_fencing=True))
async def held_at_gate(gate: str, checks_file: str) -> None:
    """Hold a claim until the node dies, unless the file `gate` exists when the task starts."""
    if not os.path.exists(gate):
        await asyncio.sleep(FOREVER_S)


def _work(file: str, key: int) -> None:
    burn(WORK_S)
    record_effect(file, key)


def _has_effect(file: str, context: Context) -> bool:
    return any(key == context.key for key, _ in read_effects(Path(file)))


@handler(lane="cpu-short")
def work_repeatable(file: str, context: Context) -> None:
    """Compute for 2 ms, and then record the effect."""
    _work(file, context.key)


@handler(lane="cpu-short", guarantee="exactly-once", check=checks.callback(_has_effect, settle_s=SETTLE_S))
def work_once(file: str, context: Context) -> None:
    """Like `work_repeatable`, but exactly-once."""
    _work(file, context.key)
