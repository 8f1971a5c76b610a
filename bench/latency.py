"""Measure the latency from the submit call to the start of the handler.

Usage: `python -m bench.latency [--json] [--quick]`

An otherwise idle cluster receives 200 and 1,000 tasks per second, submitted one by one in an open loop. Each task
carries its submit time, which is compared with its start time on the same clock. Each round also measures Kafka alone
under the same load (`bench.workloads.bare_kafka`).

An open loop makes each submit call when it is due, regardless of earlier responses. The `start_` figures count from the
actual call, and the `due_` figures from the time at which it was due. A figure's name also gives the percentile, the
unit, the rate and, for more than one node, the cluster size: `start_p50_ms_200_3_nodes`.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.harness.backlog import disk_and_broker
from bench.harness.callers import percentile
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.running_cluster import FLOOD_HANDLERS, running_cluster
from bench.workloads.bare_kafka import round_trips_s
from bench.workloads.task_starts import THREADS, load

RATES = (200, 1_000)
WARM_UP_TASKS = 300
WARM_UP_PER_S = 150
# Targets as multiples of Kafka's own latency in the same run, by rate and by figure suffix ("" is one node).
P50_TARGETS = {(200, ""): 1.5, (1_000, ""): 3.0, (200, "_3_nodes"): 2.0, (1_000, "_3_nodes"): 4.0}

Values = defaultdict[str, list[float]]  # each figure's values, one per run


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The size of a run. `nodes` lists the cluster sizes."""

    runs: int
    seconds: float  # per rate
    nodes: tuple[int, ...]


FULL = Plan(runs=3, seconds=10.0, nodes=(1, 3))
QUICK = Plan(runs=1, seconds=3.0, nodes=(1, 3))


def measure_quorate(plan: Plan, nodes: int, directory: Path, kafka: str, values: Values) -> None:
    """Measure each rate on one cluster. The figures for three nodes end in `_3_nodes`."""
    suffix = "" if nodes == 1 else f"_{nodes}_nodes"
    with running_cluster(directory / "cluster", FLOOD_HANDLERS, kafka, nodes=nodes) as running:
        load(running.client, directory / "warm", WARM_UP_PER_S, WARM_UP_TASKS / WARM_UP_PER_S)
        for rate in RATES:
            loaded = load(running.client, directory / f"at-{rate}", rate, plan.seconds)
            for percent in (50, 99):
                for name, waits_s in (("start", loaded.waits_s), ("due", loaded.due_waits_s)):
                    values[f"{name}_p{percent}_ms_{rate}{suffix}"].append(percentile(waits_s, percent) * 1000)
            values[f"submitter_late_p99_ms_{rate}{suffix}"].append(loaded.late_p99_ms)
            values[f"submit_p50_ms_{rate}{suffix}"].append(loaded.took_p50_ms)


def quorate_figures(values: Values, skip_reason: str) -> dict[str, Any]:
    """Return all figures. `skip_reason` explains those that were not measured."""
    figures = {
        name: figure(values[name], "ms", skip_reason=skip_reason)
        for name in (f"kafka_{percent}_ms_{rate}" for rate in RATES for percent in ("p50", "p99"))
    }
    for suffix in ("", "_3_nodes"):
        for rate in RATES:
            for percent in ("p50", "p99"):
                name = f"start_{percent}_ms_{rate}{suffix}"
                kafka = values[f"kafka_{percent}_ms_{rate}"]
                ratios = [quorate_ms / kafka_ms for quorate_ms, kafka_ms in zip(values[name], kafka, strict=True)]
                figures[name] = figure(values[name], "ms", skip_reason=skip_reason)
                to_kafka = f"start_{percent}_to_kafka_{rate}{suffix}"
                figures[to_kafka] = figure(
                    ratios,
                    "",
                    P50_TARGETS[rate, suffix] if percent == "p50" else None,
                    at_most=True,
                    skip_reason=skip_reason,
                )
            for part in ("due_p50_ms", "due_p99_ms", "submit_p50_ms", "submitter_late_p99_ms"):
                name = f"{part}_{rate}{suffix}"
                figures[name] = figure(values[name], "ms", skip_reason=skip_reason)
    return figures


def main() -> None:
    options = bench_options(__doc__).parse_args()
    plan, values = QUICK if options.quick else FULL, Values(list)
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for run in range(0 if skip_reason else plan.runs):
            for nodes in plan.nodes:
                measure_quorate(plan, nodes, directory / f"own-{nodes}-{run}", kafka, values)
            for rate in RATES:
                waits_s = round_trips_s(kafka, per_s=rate, seconds=plan.seconds, threads=THREADS)
                for percent in (50, 99):
                    values[f"kafka_p{percent}_ms_{rate}"].append(percentile(waits_s, percent) * 1000)
    print_report("latency", plan.runs, quorate_figures(values, skip_reason), as_json=options.json)


if __name__ == "__main__":
    main()
