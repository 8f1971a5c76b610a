"""Compare the working tree with another commit, in short alternating turns.

Usage: `python -m bench.versus COMMIT [--json] [--quick] [--nodes N ...] [--only WORKLOAD ...]`

A shared machine's speed can change twofold within a minute, which hides any smaller difference between two whole runs.
Here both versions keep a cluster running, and each turn is compared with the other side's next or previous one.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.workloads.turns import WORKLOADS

ROOT = Path(__file__).resolve().parents[1]
PACKAGES = ("quorate", "cluster", "consensus", "executor")
ROUNDS, QUICK_ROUNDS = 12, 4

Side = Callable[[str], float]  # runs one turn of a workload


def export(commit: str, tree: Path) -> None:
    """Write a commit's packages to the new directory `tree`, together with today's benchmarks."""
    archive = subprocess.run(["git", "archive", commit, *PACKAGES], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        sys.exit(f"{commit} cannot be read: {archive.stderr.decode().strip()}")
    shutil.copytree(ROOT / "bench", tree / "bench")
    subprocess.run(["tar", "-x"], cwd=tree, input=archive.stdout, check=True)


@contextmanager
def side(tree: Path, directory: Path, kafka: str, nodes: int) -> Iterator[Side]:
    """Run a cluster of the version in `tree`."""
    command = [sys.executable, "-m", "bench.workloads.turns", str(directory), kafka, str(nodes)]
    environment = {**os.environ, "PYTHONPATH": str(tree)}
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=tree, env=environment, stdin=pipe, stdout=pipe, text=True) as process:

        def answer() -> str:
            if process.stdout and (line := process.stdout.readline()):
                return line
            raise RuntimeError(f"the cluster of {tree} has failed")

        def turn(workload: str) -> float:
            print(workload, file=process.stdin, flush=True)
            return float(answer())

        answer()
        yield turn


def compare(now: Side, before: Side, workload: str, rounds: int) -> dict[str, Any]:
    """Return the figures of one workload, by the end of their names. The first round only warms up."""
    times_ms: dict[Side, list[float]] = {now: [], before: []}
    for number in range(1 + rounds):
        for turn in (now, before) if number % 2 else (before, now):
            times_ms[turn].append(turn(workload))
    now_ms, before_ms = times_ms[now][1:], times_ms[before][1:]
    speedups = [old / new for old, new in zip(before_ms, now_ms, strict=True)]
    return {"ms": figure(now_ms, "ms"), "before_ms": figure(before_ms, "ms"), "speedup": figure(speedups, "")}


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("commit", help="the version to compare with; 0.7.0 or later")
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3], help="the cluster sizes")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS), help="run only these")
    options = parser.parse_args()
    rounds, directory, figures = QUICK_ROUNDS if options.quick else ROUNDS, disk_directory(options.directory), {}
    try:
        export(options.commit, directory / "tree")
        with bench_broker(options.directory) as kafka:
            for nodes in options.nodes:
                with (
                    side(ROOT, directory / "now", kafka, nodes) as now,
                    side(directory / "tree", directory / "before", kafka, nodes) as before,
                ):
                    for workload in options.only:
                        for field, summary in compare(now, before, workload, rounds).items():
                            figures[f"{workload}_{field}" + ("" if nodes == 1 else f"_{nodes}_nodes")] = summary
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report("versus", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
