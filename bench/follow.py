"""Measure the time from `context.emit` until a follower has the value, and what a log costs a short task.

Usage: `python -m bench.follow [--json] [--quick] [--followers N] [--tasks N]`
"""

from __future__ import annotations

import shutil
import statistics
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain
from pathlib import Path

from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from quorate import Client, LogKind

HANDLERS = ("bench.handlers.follow_handlers",)
VALUES, EVERY_S = 200, 0.05
ROUND_TRIPS = 300
TARGET_MS = 200.0
TIMEOUT_S = 600.0


def delays_ms(client: Client, values: int) -> list[float]:
    entries = client.submit("tick", values, EVERY_S).log(follow=True, timeout_s=TIMEOUT_S)
    return [1000 * (time.time() - entry.value) for entry in entries if entry.kind is LogKind.VALUE]


def round_trip_ms(client: Client, name: str) -> float:
    times_s = []
    for number in range(ROUND_TRIPS):
        started = time.perf_counter()
        client.submit(name, number).wait(TIMEOUT_S)
        times_s.append(time.perf_counter() - started)
    return 1000 * statistics.median(times_s)


def measure(kafka: str, directory: Path, followers: int, tasks: int) -> dict[str, float]:
    with running_cluster(directory, HANDLERS, kafka) as running, ThreadPoolExecutor(followers) as threads:
        client = running.client
        list(threads.map(partial(delays_ms, client), [20] * followers))  # starts the worker processes
        delays = sorted(chain.from_iterable(threads.map(partial(delays_ms, client), [VALUES] * followers)))
        found = {"p50_ms": statistics.median(delays), "p99_ms": delays[int(0.99 * len(delays))], "max_ms": delays[-1]}
        for name in ("quiet", "chatty"):
            found[f"{name}_round_trip_ms"] = round_trip_ms(client, name)
            started = time.perf_counter()
            group = client.submit_many(name, zip(range(tasks)))
            group.wait(TIMEOUT_S)
            found[f"{name}_per_s"] = tasks / (time.perf_counter() - started)
        started = time.perf_counter()
        assert client.output(group.keys[0]) is not None, "the first task's output is stored"
        return found | {"lookup_ms": 1000 * (time.perf_counter() - started)}


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--followers", type=int, default=10, help="number of tasks that are followed concurrently")
    parser.add_argument("--tasks", type=int, default=100_000, help="number of tasks in each bulk submit")
    options = parser.parse_args()
    rounds, directory, values = 1 if options.quick else 3, disk_directory(options.directory), defaultdict(list)
    try:
        with bench_broker(options.directory) as kafka:
            for number in range(rounds):
                for name, value in measure(kafka, directory / str(number), options.followers, options.tasks).items():
                    values[name].append(value)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures = {name: figure(runs, "ms" if name.endswith("_ms") else "1/s") for name, runs in values.items()}
    figures["p99_ms"] = figure(values["p99_ms"], "ms", TARGET_MS, at_most=True)
    print_report("follow", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
