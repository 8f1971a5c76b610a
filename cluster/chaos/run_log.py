"""Logs each chaos run as one line of JSON, and summarizes such a log as a table.

In a log entry, `kept` says whether all invariants held, and `broken` counts the violations of each. A fault's *recovery
time* runs from its end until all tasks that were due by then have run.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from quorate.cluster.chaos.checking.invariants import title_of
from quorate.cluster.chaos.checking.measurements import recovery_times
from quorate.cluster.chaos.result import RunResult
from quorate.cluster.values.errors import SettingsError

LOGGED_FIELDS = (
    "kept",
    "seed",
    "minutes",
    "nodes",
    "brokers",
    "acks",
    "maintenance",
    "submits",
    "tasks",
    "offset_samples",
)

Run = dict[str, Any]


def run_of(result: RunResult) -> Run:
    """Return the log entry of a run. `recoveries_s` groups the result of `recovery_times` by kind of fault."""
    history = result.history
    by_kind: dict[str, list[float]] = defaultdict(list)
    for fault, wait_s in zip(history.faults, recovery_times(history), strict=True):
        by_kind[fault.kind].append(round(wait_s, 3))
    report = result.as_json()
    return {
        "began": datetime.fromtimestamp(history.started_s, UTC).isoformat(timespec="seconds"),
        **{name: report[name] for name in LOGGED_FIELDS},
        "broken": {invariant: len(found) for invariant, found in report["broken"].items()},
        "recoveries_s": by_kind,
    }


def require_writable(file: Path) -> None:
    """Raise `SettingsError` if the log is not writable. Call it before the run, so that no result is lost."""
    try:
        file.open("a").close()
    except OSError as error:
        raise SettingsError(f"--log {file} cannot be written: {error.strerror}") from None


def add_run(file: Path, result: RunResult) -> None:
    with file.open("a", encoding="utf-8") as log:
        log.write(json.dumps(run_of(result)) + "\n")


def read_runs(file: Path) -> list[Run]:
    """Return the runs in a log file. Raises `SettingsError`."""
    runs: list[Run] = []
    try:
        for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1):
            run = json.loads(line)
            if not (isinstance(run, dict) and "recoveries_s" in run):
                raise ValueError(f"line {number} is not a run record")
            runs.append(run)
    except OSError as error:
        raise SettingsError(f"{file} cannot be read: {error.strerror}") from None
    except ValueError as error:
        raise SettingsError(f"{file} was not written by `quorate chaos --log`: {error}") from None
    return runs


def summary_of(runs: Sequence[Run]) -> str:
    """Summarize the runs in Markdown."""
    by_kind: dict[str, list[float]] = defaultdict(list)
    for run in runs:
        for kind, waits in run["recoveries_s"].items():
            by_kind[kind] += waits
    waits = [wait_s for found in by_kind.values() for wait_s in found]
    hours = sum(run["minutes"] for run in runs) / 60
    tasks = sum(sum(run["tasks"].values()) for run in runs)
    maintenance_counts = sum((Counter(run.get("maintenance", {})) for run in runs), Counter[str]())
    lines = [
        f"{len(runs)} runs, {hours:.1f} hours of faults, {tasks:,} tasks. {_violation_summary(runs)}",
        *(
            f"Maintenance during {count} of the faults: {action}."
            for action, count in sorted(maintenance_counts.items())
        ),
        "",
        "| Fault | Count | Recovery p50 | Recovery p99 | Recovery maximum |",
        "|---|---|---|---|---|",
        *(_row(kind, by_kind[kind]) for kind in sorted(by_kind, key=lambda kind: (-len(by_kind[kind]), kind))),
        _row("all", waits),
    ]
    return "\n".join(lines)


def _violation_summary(runs: Sequence[Run]) -> str:
    broken = Counter(invariant for run in runs for invariant in run["broken"])
    if not broken:
        return "All invariants held."
    seeds = ", ".join(str(run["seed"]) for run in runs if run["broken"])
    found = "; ".join(f"{title_of(invariant)} ({count} of {len(runs)} runs)" for invariant, count in broken.items())
    return f"Violated invariants: {found}. Seeds of the failed runs: {seeds}."


def _row(kind: str, waits: Iterable[float]) -> str:
    """Return a table row. Percentiles use the nearest rank, so every figure is a measured value."""
    ranked = sorted(waits)
    if not ranked:
        return f"| {kind} | 0 | | | |"
    # `-(-a // b)` divides and rounds up. Ranks start at 1, and list indexes at 0.
    p50, p99 = (ranked[max(0, -(-len(ranked) * percent // 100) - 1)] for percent in (50, 99))
    return f"| {kind} | {len(ranked)} | {p50:.1f} s | {p99:.1f} s | {ranked[-1]:.1f} s |"
