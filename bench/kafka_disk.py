"""Measure how much Kafka disk space finished tasks use.

Usage: `python -m bench.kafka_disk [--json] [--quick]`

A million tasks of 1 KB are run, followed by an idle period: nodes delete finished records after ten minutes, and Kafka
looks for files to delete every five.
"""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from quorate.cluster.client.client import Client
from quorate.cluster.local.local_cluster import LocalCluster

TASKS, QUICK_TASKS = 1_000_000, 100_000
TASKS_PER_CALL = 10_000
TEXT = "x" * 1_000
IDLE_S = 1_020.0
TIMEOUT_S = 60.0


def megabytes(folder: Path) -> float:
    """Return the disk space allocated to the files below `folder`. `st_blocks` counts units of 512 bytes."""
    return sum(file.stat().st_blocks for file in folder.rglob("*") if file.is_file()) * 512 / 1e6


def measure(directory: Path, tasks: int) -> tuple[float, float]:
    """Return the broker's disk use in MB after all tasks have run, and again after the idle period."""
    cluster = LocalCluster(directory / "cluster", 1, ("bench.handlers.noop_handlers",))
    [node] = cluster.up()["nodes"]
    try:
        with Client(node["api"], timeout_s=TIMEOUT_S) as client:
            for _ in range(0, tasks, TASKS_PER_CALL):
                # The handler "swallow" ignores its argument.
                client.submit_many("swallow", [(TEXT,)] * TASKS_PER_CALL)
            # Wait until no unfinished task is left.
            while any(lane.tasks for lane in client.lanes()[0].backlog):
                time.sleep(1.0)
        logs = directory / "cluster" / "broker" / "logs"
        full = megabytes(logs)
        time.sleep(IDLE_S)
        return full, megabytes(logs)
    finally:
        cluster.down()


def main() -> None:
    options = bench_options(__doc__).parse_args()
    directory = disk_directory(options.directory)
    try:
        full, after_idle = measure(directory, QUICK_TASKS if options.quick else TASKS)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures = {"once all have run": figure([full], "MB"), "a quarter of an hour later": figure([after_idle], "MB")}
    print_report("kafka_disk", 1, figures, as_json=options.json)


if __name__ == "__main__":
    main()
