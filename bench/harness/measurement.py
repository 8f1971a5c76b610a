"""The command-line options and the report format that all benchmarks share.

A *figure* is one metric, summarized over the runs and compared with its target. A *peer* is another system that is
measured for comparison.
"""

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
    """Return a parser with the options that every benchmark has."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--json", action="store_true", help="the last line is one JSON object")
    parser.add_argument("--quick", action="store_true", help="do fewer runs, to finish in a minute or two")
    parser.add_argument("--directory", type=Path, help="where ledgers and the broker's files go: a disk, not memory")
    return parser


def print_report(
    bench: str, runs: int, figures: Mapping[str, Any], peers: Mapping[str, Any] | None = None, *, as_json: bool
) -> None:
    """Print the figures as text and, with `as_json`, also as one line of JSON."""
    print_figures(figures)
    for name, peer_figures in (peers or {}).items():
        print_figures(peer_figures, f"{name}: ")
    if as_json:
        print(report(bench, runs, figures, peers or {}))


def figure(
    values: Sequence[float], unit: str, target: float | None = None, *, at_most: bool = False, skip_reason: str = ""
) -> dict[str, Any]:
    """Summarize one value per run as median, minimum and maximum.

    If there are no values, `skip_reason` must say why. With `at_most`, the target is an upper bound, as for times and
    sizes.
    """
    if not values:
        unmeasured = dict.fromkeys(("median", "min", "max", "met"))
        return {**unmeasured, "unit": unit, "target": target, "at_most": at_most, "why": skip_reason}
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


def print_figures(figures: Mapping[str, Any], prefix: str = "") -> None:
    """Print one line per figure."""
    for name, summary in figures.items():
        if summary["median"] is None:
            print(f"{prefix + name:44} not measured: {summary['why']}")
            continue
        spread = f"({summary['min']:,.4g} to {summary['max']:,.4g})"
        met = {True: "met", False: "NOT met", None: ""}[summary["met"]]
        target = "" if summary["target"] is None else f"target {summary['target']:,.6g} {met}"
        print(f"{prefix + name:44} {summary['median']:>14,.6g} {summary['unit']:6} {spread:28} {target}")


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
