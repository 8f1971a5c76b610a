"""Measure the cost of the exactly-once guarantee, and how soon a dead node's claims are taken over.

Usage: `python -m bench.guarantees [--json] [--quick]`

Each round has three parts, all on three nodes. A backlog of no-op tasks is run once with each guarantee. Tasks of both
guarantees are submitted alternately to an idle cluster, so that their latencies differ only by the claim. Finally, a
node that holds 1,000 claims is killed (`bench.workloads.takeover`): a follower, and in a full run also the leader.

Before an exactly-once task starts, its node must obtain a claim: the exclusive right to run it, recorded through Raft.
When a node dies, the others take over its claims, check whether each task's effect has happened, and run it if not.
"""

from __future__ import annotations

import itertools
import shutil
import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.harness.backlog import bench_broker
from bench.harness.callers import percentile
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import running_cluster
from bench.workloads.drain import Backlog, drain
from bench.workloads.takeover import CLAIMS, HANDLERS, take_over
from bench.workloads.task_starts import started_waits
from quorate.cluster.client.client import Client
from quorate.cluster.local.kafka_jars import BrokerError

NODES = 3
PER_S = 200  # for both guarantees together
THREADS = 16
# The first tasks of each partition are claimed under any guarantee, so a warm-up keeps them out of the measurement.
WARM_UP_S = 6.0
WARM_UP_PER_S = 1_000
START_HANDLERS = {"at_least_once": "start_repeatable", "exactly_once": "start_once"}

Values = defaultdict[str, list[float]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The size of a run: `tasks` no-op tasks per guarantee, and `seconds` of load for measuring start latency."""

    runs: int
    tasks: int
    seconds: float
    claims: int
    kills_leader: bool


FULL = Plan(runs=3, tasks=200_000, seconds=15.0, claims=CLAIMS, kills_leader=True)
QUICK = Plan(runs=1, tasks=50_000, seconds=5.0, claims=CLAIMS, kills_leader=False)


def measure_rates(plan: Plan, kafka: str, directory: Path, values: Values) -> None:
    """Measure the throughput and CPU cost of a backlog with each guarantee."""
    rates = {}
    for name, handler in (("at_least_once", "noop"), ("exactly_once", "noop_once")):
        backlog = Backlog(
            nodes=NODES,
            workers=1,
            tasks=plan.tasks,
            modules=("bench.handlers.noop_handlers", *HANDLERS),
            handler=handler,
        )
        drained = drain(kafka, directory / name, backlog)
        rates[name] = drained.tasks_per_s
        values[f"{name}_tasks_per_s"].append(drained.tasks_per_s)
        values[f"{name}_cpu_us_per_task"].append(drained.cpu_us_per_task)
    values["exactly_once_ratio"].append(rates["exactly_once"] / rates["at_least_once"])


def measure_starts(plan: Plan, kafka: str, directory: Path, values: Values) -> None:
    """Measure the latency from submit to start with each guarantee, and how much the claim adds."""
    with running_cluster(directory, HANDLERS, kafka) as running:
        submit_alternately(running.client, directory / "warm", WARM_UP_PER_S, WARM_UP_S)
        waits = submit_alternately(running.client, directory / "starts", PER_S, plan.seconds)
    for name, ordered in waits.items():
        for percent in (50, 99):
            values[f"{name}_start_p{percent}_ms"].append(percentile(ordered, percent) * 1000)
    for percent in (50, 99):
        claimed_ms = percentile(waits["exactly_once"], percent) * 1000
        unclaimed_ms = percentile(waits["at_least_once"], percent) * 1000
        values[f"claim_added_p{percent}_ms"].append(claimed_ms - unclaimed_ms)


def submit_alternately(client: Client, stem: Path, per_s: float, seconds: float) -> dict[str, list[float]]:
    """Submit with both guarantees alternately, and return each one's sorted waits from submit call to start.

    The tasks record their waits in one file per guarantee, whose path starts with `stem`.
    """
    files = {name: stem.with_name(f"{stem.name}-{name}") for name in START_HANDLERS}
    alternation = itertools.cycle(START_HANDLERS.items())

    def submit(_: float) -> None:
        name, handler = next(alternation)
        client.submit(handler, time.monotonic_ns(), str(files[name]))

    sent = open_loop(submit, per_s=per_s, seconds=seconds, threads=THREADS)
    if sent.failed:
        raise RuntimeError(f"{sent.failed} of {sent.count} submits failed: {sent.why}")
    share = sent.count // len(START_HANDLERS)
    return {name: started_waits(file, share) for name, file in files.items()}


def measure_takeovers(plan: Plan, kafka: str, directory: Path, values: Values) -> None:
    """Kill a follower, and the leader if the plan says so, and measure the takeover of its claims."""
    for suffix, kill_leader in (("", False), ("_leader", True)):
        if kill_leader and not plan.kills_leader:
            continue
        takeover = take_over(kafka, directory / f"takeover{suffix}", claims=plan.claims, kill_leader=kill_leader)
        values[f"takeover_starts_s{suffix}"].append(takeover.starts_s)
        values[f"takeover_done_s{suffix}"].append(takeover.done_s)
        values[f"takeover_claims_held{suffix}"].append(takeover.claims)
        values[f"takeover_checks{suffix}"].append(takeover.checked)


def figures_of(values: Values, skip_reason: str) -> dict[str, Any]:
    """Return all figures. `skip_reason` explains those that were not measured."""
    with_targets = {
        "exactly_once_ratio": figure(values["exactly_once_ratio"], "", 0.6, skip_reason=skip_reason),
        "claim_added_p50_ms": figure(values["claim_added_p50_ms"], "ms", 3.0, at_most=True, skip_reason=skip_reason),
        "takeover_starts_s": figure(values["takeover_starts_s"], "s", 1.5, at_most=True, skip_reason=skip_reason),
        "takeover_done_s": figure(values["takeover_done_s"], "s", skip_reason=skip_reason),
    }
    # The other figures get their unit from the end of their name. In `takeover_done_s_leader` it is in the middle.
    units = {"tasks_per_s": "1/s", "cpu_us_per_task": "us", "ms": "ms", "s": "s"}
    others = {}
    for name, measured in values.items():
        if name not in with_targets:
            unit = next((unit for suffix, unit in units.items() if name.endswith(f"_{suffix}")), "")
            others[name] = figure(measured, "s" if "_s_" in name else unit, skip_reason=skip_reason)
    return with_targets | others


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--only", choices=("rates", "starts", "takeovers"), help="one of the three parts")
    options = parser.parse_args()
    plan = QUICK if options.quick else FULL
    values, skip_reason = Values(list), f"only {options.only} was asked for" if options.only else ""
    parts = {"rates": measure_rates, "starts": measure_starts, "takeovers": measure_takeovers}
    directory = disk_directory(options.directory)
    try:
        for run in range(plan.runs):
            for name, measure in parts.items():
                if options.only in (None, name):
                    # Each part gets a new broker, because a broker slows down with every topic that it keeps.
                    with bench_broker(options.directory) as kafka:
                        measure(plan, kafka, directory / f"{name}-{run}", values)
    except BrokerError as error:
        skip_reason = f"no broker: {error}"
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report("guarantees", plan.runs, figures_of(values, skip_reason), as_json=options.json)


if __name__ == "__main__":
    main()
