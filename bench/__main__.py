"""Run all benchmarks in sequence.

Usage: `python -m bench [--full] [--only NAME ...] [--output DIR]`

Each benchmark runs in its own process, so that a failure or hang does not affect the others. Unless `--full` is given,
each one gets the `--quick` option. The reports are written to `results.jsonl` and drawn by `plots/charts.py`.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from bench.plots.charts import draw

BENCHES = {  # timeouts in seconds, twice the run time on two cores
    "noop": 600,
    "submit": 300,
    "cost": 300,
    "ordinary": 600,
    "steady": 900,
    "compare_cost": 600,
    "compare_waits": 600,
    "compare_kills": 600,
    "scale": 600,
    "page": 300,
    "latency": 300,
    "results": 400,
    "follow": 400,
    "busy_day": 600,
    "interfaces": 1200,
    "delay": 600,
    "lanes": 300,
    "fairness": 300,
    "balance": 300,
    "outbox": 300,
    "order_keys": 300,
    "dependencies": 600,
    "batch_inserts": 600,
    "ledger": 300,
    "failover": 300,
    "dead_machine": 300,
    "rebalance": 300,
    "guarantees": 300,
    "recovery": 300,
    "runners": 300,
    "workloads": 2400,
}
FULL_TIMEOUT_FACTOR = 6


def run(name: str, *, is_full: bool) -> dict[str, Any]:
    """Run one benchmark and return its report. Raises `RuntimeError` if it fails or times out."""
    command = [sys.executable, "-m", f"bench.{name}", "--json", *([] if is_full else ["--quick"])]
    timeout_s = BENCHES[name] * (FULL_TIMEOUT_FACTOR if is_full else 1)
    try:
        process = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=timeout_s, check=False)
    except subprocess.TimeoutExpired:
        raise RuntimeError(f"bench.{name} was ended: it ran for more than {timeout_s} s") from None
    # The last line is the JSON report, and the lines before it are the same figures as text.
    *lines, last = process.stdout.strip().splitlines() or [""]
    print("\n".join(lines), flush=True)
    if process.returncode or not last.startswith("{"):
        raise RuntimeError(f"bench.{name} ended with code {process.returncode}: {last}")
    report: dict[str, Any] = json.loads(last)
    return report


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    parser.add_argument("--full", action="store_true", help="do more and longer runs, which takes hours")
    parser.add_argument("--only", nargs="+", choices=BENCHES, default=list(BENCHES), help="run only these benchmarks")
    parser.add_argument("--output", type=Path, default=Path("build/bench"), help="where results and charts go")
    options = parser.parse_args()
    options.output.mkdir(parents=True, exist_ok=True)
    reports, failures, started = [], [], time.monotonic()
    with (options.output / "results.jsonl").open("w", encoding="utf-8") as results:
        for name in options.only:
            bench_started = time.monotonic()
            print(f"\n== {name}", flush=True)
            try:
                reports.append(run(name, is_full=options.full))
            except RuntimeError as error:
                failures.append(str(error))
                print(error, flush=True)
            else:
                results.write(json.dumps(reports[-1]) + "\n")
                results.flush()
            print(f"   {time.monotonic() - bench_started:.0f} s", flush=True)
    print(f"\n{draw(reports, options.output)}")
    print(f"{len(reports)} benches in {(time.monotonic() - started) / 60:.0f} minutes; {results.name}")
    for failure in failures:
        print(failure)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
