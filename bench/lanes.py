"""Measure whether long tasks delay short ones.

Usage: `python -m bench.lanes [--json] [--quick]`

A new node with two workers receives a *flood* of 200 one-second tasks, and then 10 short tasks per second for 20
seconds. No handler declares a lane, so the executor has to learn which tasks are long. The long tasks sleep in one case
and use a core in the other. Short tasks that never start are counted too. For comparison, the same flood then runs on
another new node without short tasks.

A lane is a class of tasks with similar cost, such as `cpu-short` or `io-long`. The executor, which schedules a node's
tasks, measures each handler and labels it with a lane. It keeps some workers free for the short lanes.
"""

from __future__ import annotations

import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.handlers.work import LONG_S
from bench.harness.backlog import disk_and_broker
from bench.harness.callers import percentile
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import FLOOD_HANDLERS, running_cluster
from bench.harness.task_events import Event, read_events
from bench.plots import flood_charts
from bench.workloads.flood import Flood, read_flood, throughput_kept
from quorate.cluster.client.client import Client

LONG_TASKS = 200
SHORT_PER_S = 10.0
THREADS = 4
SETTLED_AFTER_S = 5.0  # time to learn the lanes; only the `cold_` figures include short tasks submitted earlier
WARM_UP_TASKS = 200
# How long to wait for the last short task. A task that has not started by then counts as waiting until the run's end.
LAST_START_WITHIN_S = 2.0
POLL_INTERVAL_S = 0.02
FLOODS = {"sleep": ("sleep_long", ""), "burn": ("burn_long", "_burn")}  # handler and figure name suffix

Values = defaultdict[str, list[float]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    runs: int
    seconds: float  # how long short tasks are submitted


FULL, QUICK = Plan(runs=3, seconds=20.0), Plan(runs=1, seconds=7.0)


def warm_up(directory: Path, kafka: str) -> None:
    """Warm up the broker, whose first requests are ten times slower and would distort the results."""
    file = directory / "warm"
    with running_cluster(directory / "cluster", FLOOD_HANDLERS, kafka, nodes=1) as running:
        for _ in range(WARM_UP_TASKS):
            running.client.submit("note_start", time.monotonic_ns(), str(file))
        await_starts(file, WARM_UP_TASKS)


def run_flood(client: Client, handler: str, file: Path, *, short_s: float, alone_s: float = 0.0) -> flood_charts.Run:
    """Submit the long tasks, then short tasks for `short_s`. If that is 0, only observe for `alone_s`."""
    shorts: list[int] = []  # the submit time of each short task in ns, which also identifies it

    def submit_short(_due: float) -> None:
        shorts.append(time.monotonic_ns())
        client.submit("note_start", shorts[-1], str(file))

    with flood_charts.sampled(client) as samples:
        began_ns = time.monotonic_ns()
        client.submit_many(handler, [(number, str(file)) for number in range(1, LONG_TASKS + 1)])
        if short_s:
            open_loop(submit_short, per_s=SHORT_PER_S, seconds=short_s, threads=THREADS)
            await_starts(file, len(shorts))
        else:
            time.sleep(alone_s)
        ended_ns = time.monotonic_ns()
    flood = read_flood(read_events(file), shorts=shorts, longs=LONG_TASKS, began_ns=began_ns, ended_ns=ended_ns)
    return flood_charts.Run(flood=flood, began_s=began_ns / 1e9, samples=samples, reasons=flood_charts.reasons(client))


def await_starts(file: Path, count: int) -> None:
    """Wait up to `LAST_START_WITHIN_S` for all short tasks to start."""
    deadline = time.monotonic() + LAST_START_WITHIN_S
    while time.monotonic() < deadline:
        if sum(record.event is Event.SHORT_STARTED for record in read_events(file)) >= count:
            return
        time.sleep(POLL_INTERVAL_S)


def measure(name: str, plan: Plan, directory: Path, kafka: str, values: Values) -> flood_charts.Run:
    """Run a flood with short tasks, then without them on a new node that has learned no labels."""
    handler, suffix = FLOODS[name]
    directory.mkdir(parents=True, exist_ok=True)
    with running_cluster(directory / "cluster", FLOOD_HANDLERS, kafka, nodes=1) as running:
        run = run_flood(running.client, handler, directory / f"{name}-beside", short_s=plan.seconds)
    with running_cluster(directory / "cluster", FLOOD_HANDLERS, kafka, nodes=1) as running:
        alone = run_flood(running.client, handler, directory / f"{name}-alone", short_s=0.0, alone_s=run.flood.ended)
    record_waits(run.flood, values, suffix)
    values[f"long_throughput_kept{suffix}"].append(throughput_kept(run.flood, alone.flood, typical_s=LONG_S))
    return run


def record_waits(flood: Flood, values: Values, suffix: str) -> None:
    """Append the wait percentiles of the short tasks, and the number that never started, to `values`."""
    settled, cold = flood.waits_s(since=SETTLED_AFTER_S), flood.waits_s()
    values[f"short_wait_p50_ms{suffix}"].append(percentile(settled, 50) * 1000)
    values[f"short_wait_p99_ms{suffix}"].append(percentile(settled, 99) * 1000)
    values[f"cold_short_wait_p99_ms{suffix}"].append(percentile(cold, 99) * 1000)
    values[f"short_not_started{suffix}"].append(flood.not_started)


def quorate_figures(values: Values, skip_reason: str) -> dict[str, Any]:
    """Return all figures. `skip_reason` explains those that were not measured."""
    figures = {}
    p99_targets_ms = (8, 15)  # for the sleeping and the computing flood
    for (_, suffix), p99_ms in zip(FLOODS.values(), p99_targets_ms, strict=True):
        targets = {"short_wait_p50_ms": None, "short_wait_p99_ms": p99_ms, "cold_short_wait_p99_ms": 250}
        for name, target in targets.items():
            figures[name + suffix] = figure(values[name + suffix], "ms", target, at_most=True, skip_reason=skip_reason)
        figures[f"long_throughput_kept{suffix}"] = figure(
            values[f"long_throughput_kept{suffix}"], "", 0.95, skip_reason=skip_reason
        )
        figures[f"short_not_started{suffix}"] = figure(
            values[f"short_not_started{suffix}"], "", 0, at_most=True, skip_reason=skip_reason
        )
    return figures


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--only", choices=tuple(FLOODS))
    parser.add_argument("--pictures", type=Path, help="draw what happened into this folder, if matplotlib is installed")
    options = parser.parse_args()
    plan, names = QUICK if options.quick else FULL, (options.only,) if options.only else tuple(FLOODS)
    values, last_runs = Values(list), dict[str, flood_charts.Run]()
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        if kafka:
            warm_up(directory, kafka)
        for number in range(plan.runs if kafka else 0):
            for name in names:
                last_runs[name] = measure(name, plan, directory / f"node-{number}", kafka, values)
    for name, run in last_runs.items() if options.pictures else ():
        print(flood_charts.draw_flood(run, name, options.pictures))
    print_report(
        "lanes",
        plan.runs,
        quorate_figures(values, skip_reason or f"only {options.only} was asked for"),
        as_json=options.json,
    )


if __name__ == "__main__":
    main()
