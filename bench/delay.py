"""Measure how late delayed tasks start, and the cost of a million waiting ones.

Usage: `python -m bench.delay [--json] [--quick]`

On one real node, 2,000 tasks become due per second. They are submitted early enough to wait in a delay tier, and each
records how late it started. Then a million tasks are delayed by an hour, the node is killed and restarted, and the
status of two of them is queried.

A delay tier is a Kafka topic in which every record waits for the same length of time. Lateness is measured for both
values of `when_due`: a due task runs ahead of the queued tasks (`RUN`), or joins the end of the queue (`REQUEUE`).
Figures that end in `_1e6` are measured with the million tasks waiting. Among them, `restart_fires_s_1e6` is the time
until the restarted node has run a delayed task, and `status_s_1e6` and `status_again_s_1e6` time the status queries.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import psutil

from bench.harness.backlog import disk_and_broker
from bench.harness.callers import percentile
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.running_cluster import FLOOD_HANDLERS, RunningCluster, running_cluster
from bench.harness.task_events import read_events
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.values.task import Submitted, TaskState
from quorate.cluster.values.timing import WhenDue

DUE_PER_S = 2_000
AHEAD_S = 17.0  # longer than the shortest delay tier
WARM_UP_TASKS = 2_000
LONG_DELAY_S = 3_600.0
TASKS_PER_CALL = 20_000
STARTED_WITHIN_S = 60.0
SETTLED_S = 3.0  # time for the temporary memory of a burst of submits to be freed
POLL_INTERVAL_S = 0.02

Values = defaultdict[str, list[float]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The size of a run. `waiting_tasks` is the number of tasks that are delayed by an hour."""

    runs: int
    seconds: float  # period in which tasks become due
    waiting_tasks: int


FULL = Plan(runs=3, seconds=20.0, waiting_tasks=1_000_000)
QUICK = Plan(runs=1, seconds=3.0, waiting_tasks=1_000_000)


def measure(plan: Plan, directory: Path, kafka: str, values: Values) -> None:
    """Measure one run on a new node, and append the results to `values`."""
    with running_cluster(directory / "cluster", FLOOD_HANDLERS, kafka, nodes=1) as running:
        lateness(running.client, directory / "warm", WARM_UP_TASKS, WhenDue.RUN, ahead_s=5.0)
        for when_due, suffix in ((WhenDue.RUN, ""), (WhenDue.REQUEUE, "_requeue")):
            count = int(plan.seconds * DUE_PER_S)
            late = lateness(running.client, directory / when_due, count, when_due, ahead_s=AHEAD_S)
            values[f"lateness_p50_ms{suffix}"].append(percentile(late, 50))
            values[f"lateness_p99_ms{suffix}"].append(percentile(late, 99))
            values[f"early{suffix}"].append(sum(one < 0 for one in late))
        measure_waiting_tasks(plan.waiting_tasks, running, directory, values)


def lateness(client: Client, file: Path, count: int, when_due: WhenDue, *, ahead_s: float) -> list[float]:
    """Return the sorted lateness in ms of `count` tasks that become due at a steady rate, starting in `ahead_s`."""
    first_ms = int((time.time() + ahead_s) * 1000)
    dues_ms = [first_ms + number * 1000 // DUE_PER_S for number in range(count)]
    # The handler "note_due" records its due time and its start time in `file`.
    tasks = [replace(new_task("note_due", (due_ms, str(file)), when_due=when_due), at_ms=due_ms) for due_ms in dues_ms]
    require_stored(client.submit_tasks(tasks))
    if time.time() * 1000 > first_ms:
        raise RuntimeError(f"{count} tasks could not be submitted within {ahead_s:g} s")
    time.sleep(max(0.0, dues_ms[-1] / 1000 - time.time()))
    deadline = time.monotonic() + STARTED_WITHIN_S
    while len(records := read_events(file)) < count:
        if time.monotonic() > deadline:
            raise RuntimeError(
                f"{len(records)} of {count} tasks had begun {STARTED_WITHIN_S:g} s after the last was due"
            )
        time.sleep(POLL_INTERVAL_S)
    return sorted(record.wait_s * 1000 for record in records)


def measure_waiting_tasks(count: int, running: RunningCluster, directory: Path, values: Values) -> None:
    """Measure the memory, restart time and status queries of a node with `count` tasks delayed by an hour."""
    task = new_task("note_due", (0, str(directory / "far")), delay_s=LONG_DELAY_S)
    # Submit one batch first, so that the baseline includes the memory that submitting itself needs.
    first_batch = running.client.submit_tasks([task] * TASKS_PER_CALL)
    require_stored(first_batch)
    before = settled_rss_bytes(running)
    began = time.monotonic()
    for _ in range(count // TASKS_PER_CALL):
        require_stored(running.client.submit_tasks([task] * TASKS_PER_CALL))
    values["submitted_per_s"].append(count / (time.monotonic() - began))
    values["rss_growth_bytes_1e6"].append(settled_rss_bytes(running) - before)
    running.cluster.kill("node1")
    began = time.monotonic()
    running.cluster.up()
    values["restart_s_1e6"].append(time.monotonic() - began)
    # Wait until the restarted node runs delayed tasks again.
    running.client.submit("note_due", 0, str(directory / "after"), delay_s=0.001).wait(STARTED_WITHIN_S)
    values["restart_fires_s_1e6"].append(time.monotonic() - began)
    values["rss_bytes_restarted_1e6"].append(settled_rss_bytes(running))
    for name, answer in (("status_s_1e6", first_batch[-1]), ("status_again_s_1e6", first_batch[0])):
        began = time.monotonic()
        while running.client.status(answer.key).state is not TaskState.DELAYED:
            pass  # the node has not finished scanning the delayed tasks
        values[name].append(time.monotonic() - began)


def settled_rss_bytes(running: RunningCluster) -> int:
    time.sleep(SETTLED_S)
    return int(psutil.Process(running.client.nodes()[0].pid).memory_info().rss)


def require_stored(answers: Sequence[Submitted]) -> None:
    for answer in answers:
        if answer.error is not None:
            raise RuntimeError(f"a submit failed: {answer.error}")


def figures_of(values: Values, skip_reason: str) -> dict[str, Any]:
    """Return all figures. `skip_reason` explains those that were not measured."""
    # The name, unit and target of each figure.
    rows: tuple[tuple[str, str, float | None], ...] = (
        ("lateness_p50_ms", "ms", 2.0),
        ("lateness_p99_ms", "ms", 5.0),
        ("early", "tasks", 0.0),
        ("lateness_p50_ms_requeue", "ms", 10.0),
        ("lateness_p99_ms_requeue", "ms", 40.0),
        ("early_requeue", "tasks", 0.0),
        ("rss_growth_bytes_1e6", "bytes", 64 * 2**20),
        ("restart_s_1e6", "s", 5.0),
        ("restart_fires_s_1e6", "s", None),
        ("rss_bytes_restarted_1e6", "bytes", None),
        ("status_s_1e6", "s", None),
        ("status_again_s_1e6", "s", None),
        ("submitted_per_s", "1/s", None),
    )
    return {
        name: figure(values[name], unit, target, at_most=True, skip_reason=skip_reason) for name, unit, target in rows
    }


def main() -> None:
    options = bench_options(__doc__).parse_args()
    plan, values = QUICK if options.quick else FULL, Values(list)
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for run in range(0 if skip_reason else plan.runs):
            measure(plan, directory / f"own-{run}", kafka, values)
    print_report("delay", plan.runs, figures_of(values, skip_reason), as_json=options.json)


if __name__ == "__main__":
    main()
