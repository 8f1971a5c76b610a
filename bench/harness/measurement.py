"""The options, figures and reports that all benchmarks share."""

from __future__ import annotations

import argparse
import datetime
import json
import os
import platform
import statistics
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil


def bench_options(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--json", action="store_true", help="the last line is one JSON object")
    parser.add_argument("--quick", action="store_true", help="within a minute or two: fewer runs")
    parser.add_argument("--directory", type=Path, help="where ledgers and the broker's files go: a disk, not memory")
    return parser


def tell(
    bench: str, runs: int, figures: Mapping[str, Any], peers: Mapping[str, Any] | None = None, *, as_json: bool
) -> None:
    """Print the figures as text and, with `as_json`, also as one line of JSON."""
    show(figures)
    for name, of_peer in (peers or {}).items():
        show(of_peer, f"{name}: ")
    if as_json:
        print(report(bench, runs, figures, peers or {}))


def figure(
    values: Sequence[float], unit: str, target: float | None = None, *, at_most: bool = False, why: str = ""
) -> dict[str, Any]:
    """Summarize one value per run as median, minimum and maximum.

    `why` is required if there are no values. With `at_most`, the target is an upper bound, as for times and sizes.
    """
    if not values:
        nothing = dict.fromkeys(("median", "min", "max", "met"))
        return {**nothing, "unit": unit, "target": target, "at_most": at_most, "why": why}
    median = statistics.median(values)
    met = None if target is None else (median <= target if at_most else median >= target)
    return {
        "median": median,
        "min": min(values),
        "max": max(values),
        "unit": unit,
        "target": target,
        "at_most": at_most,
        "met": met,
    }


def show(figures: Mapping[str, Any], prefix: str = "") -> None:
    """Print one line per figure."""
    for name, one in figures.items():
        if one["median"] is None:
            print(f"{prefix + name:44} not measured: {one['why']}")
            continue
        spread = f"({one['min']:,.4g} to {one['max']:,.4g})"
        met = {True: "met", False: "NOT met", None: ""}[one["met"]]
        target = "" if one["target"] is None else f"target {one['target']:,.6g} {met}"
        print(f"{prefix + name:44} {one['median']:>14,.6g} {one['unit']:6} {spread:28} {target}")


def report(bench: str, runs: int, figures: Mapping[str, Any], peers: Mapping[str, Any]) -> str:
    """Return the report as one line of JSON, including the machine and the commit."""
    commit = subprocess.run(
        ["git", "rev-parse", "--short", "HEAD"], capture_output=True, text=True, timeout=10, check=False
    )
    return json.dumps(
        {
            "bench": bench,
            "commit": commit.stdout.strip() or "unknown",
            "when": datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
            "machine": {
                "cores": os.cpu_count(),
                "memory_bytes": psutil.virtual_memory().total,
                "python": platform.python_version(),
                "kernel": platform.release(),
            },
            "runs": runs,
            "figures": figures,
            "peers": peers,
        }
    )
