"""Measure how much a backlog delays other tasks, and how much memory it takes.

Usage: `python -m bench.fairness [--json] [--quick] [--tasks N] [--only CASE ...]`

One cluster of three nodes gets one backlog, which belongs to one tenant. The backlog is paused, limited and released in
turn, while probe tasks of the same cost are submitted at a steady rate. The start delay of a probe is the time from its
submit call to the first line of its handler.

A tenant is the customer ID on a task. Probes belong to the tenant "small". The cases differ in the state of the
backlog: it is `paused`, `rate_limited` or `concurrency_limited`, or it runs at full speed (`flood`). At full speed, the
probes may also use the backlog's own handler (`small_tenant`), or a node may die (`node_killed`). In `large_arguments`,
a second backlog with 50 KB per task runs instead.

The memory figures cover each node's index of its unfinished tasks, and its bounded cache of their bodies.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import psutil

from bench.handlers.work import FAIRNESS_TASK_S as TASK_S
from bench.harness.backlog import disk_and_broker, fill, task_record
from bench.harness.callers import percentile
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import RunningCluster, executed, running_cluster
from bench.latency import Values
from bench.workloads.task_starts import THREADS, started_waits
from quorate.cluster.client.client import Client
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.refusals import tenant_digest

HANDLERS = ("bench.handlers.fairness_handlers",)
NODES, SLOTS_PER_NODE = 3, 64  # a slot runs one task at a time
FULL_SPEED_PER_S = NODES * SLOTS_PER_NODE / TASK_S
PROBES_PER_S = 40
CACHE_MB = 8  # the minimum, so that the first quarter of the default backlog fills the cache
# The queues of the two backlogs. The first argument is the handler, and "io-long" is the class of long I/O tasks.
BULK = QueueId("bulk", lane="io-long", tenant=tenant_digest("big"))
LARGE_BULK = QueueId("bulky", lane="io-long")
LARGE_BYTES = 50_000
# The limit that each case sets on the handler "bulk": starts per minute, or concurrent tasks in the cluster.
LIMITS = {"rate_limited": ("rate:bulk", 300), "concurrency_limited": ("total:bulk", 2)}
BLOCKED = ("paused", *LIMITS)
FLOODS = ("large_arguments", "flood", "small_tenant")
CASES = (*BLOCKED, *FLOODS, "node_killed")
FILL_TASKS = 250_000  # keys that are reserved and written together
NO_BACKPRESSURE_S = 30_000_000  # so high that submits to the handler with the backlog are never refused
INDEXED_WITHIN_S = 120.0
POLL_INTERVAL_S = 0.1


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The size of a run. The backlog has `tasks` tasks. Each case waits `settle_s`, and then probes for `seconds`."""

    runs: int
    tasks: int
    seconds: float
    settle_s: float


FULL = Plan(runs=1, tasks=1_000_000, seconds=8.0, settle_s=2.0)
QUICK = replace(FULL, seconds=4.0)


class Experiment:
    """Runs the cases on one cluster and appends their results to `values`."""

    def __init__(self, running: RunningCluster, kafka: str, directory: Path, plan: Plan, values: Values) -> None:
        self._running, self._client, self._kafka = running, running.client, kafka
        self._directory, self._plan, self._values = directory, plan, values

    def run(self, cases: Collection[str]) -> None:
        """Measure the idle cluster, the memory of the backlog, and then `cases` in the order of `CASES`."""
        client = self._client
        client.set_limit("io-threads", SLOTS_PER_NODE)
        client.set_limit("max-backlog-s", NO_BACKPRESSURE_S)
        for queue in (BULK, LARGE_BULK, QueueId("probe")):  # start the threads, and let the nodes learn the run times
            client.submit_many(queue.handler, [()] * (NODES * SLOTS_PER_NODE)).wait(INDEXED_WITHIN_S)
        self._probe("idle")
        client.pause("handler:bulk")
        self._fill_and_measure_memory()
        if "paused" in cases:
            self._probe("paused")
        for case, (subject, value) in LIMITS.items():
            if case in cases:
                client.set_limit(subject, value)
                with self._resumed("bulk"):
                    self._probe(case)
                client.clear_limit(subject)
        if "large_arguments" in cases:
            client.pause("handler:bulky")
            tasks = round(FULL_SPEED_PER_S * (self._plan.settle_s + self._plan.seconds + 1))
            self._fill(tasks, task_record(LARGE_BULK, 0, "", bytes(LARGE_BYTES)))
            with self._resumed("bulky"):
                self._probe("large_arguments")
        with self._resumed("bulk"):
            if "flood" in cases:
                self._probe("flood")
            if "small_tenant" in cases:
                self._probe("small_tenant", "bulk")
            if "node_killed" in cases:
                self._probe_during_kill()

    @contextmanager
    def _resumed(self, handler: str) -> Iterator[None]:
        """Let the handler's tasks run during the block, and pause them again afterward."""
        self._client.resume(f"handler:{handler}")
        yield
        self._client.pause(f"handler:{handler}")

    def _fill(self, tasks: int, record: bytes) -> None:
        """Write `tasks` copies of `record` directly to Kafka, each under a newly reserved task key."""
        for start in range(0, tasks, FILL_TASKS):
            fill(self._kafka, self._running.prefix, self._client.reserve(min(FILL_TASKS, tasks - start)), record)

    def _backlog(self) -> int:
        """Return the number of unfinished tasks that the nodes have indexed."""
        return sum(lane.tasks for lane in self._client.lanes()[0].backlog)

    def _fill_and_measure_memory(self) -> None:
        """Write the backlog in two steps. The first one fills the body cache, and the second one is measured."""
        tasks, first = self._plan.tasks, self._plan.tasks // 4
        nodes = [psutil.Process(int(node["pid"])) for node in self._running.nodes]
        resident = []  # the total RSS of the nodes after each step
        for step, total in ((first, first), (tasks - first, tasks)):
            self._fill(step, task_record(BULK))
            deadline = time.monotonic() + INDEXED_WITHIN_S
            while (indexed := self._backlog()) < total:
                if time.monotonic() > deadline:
                    raise RuntimeError(f"only {indexed} of {total} tasks were indexed within {INDEXED_WITHIN_S:g} s")
                time.sleep(POLL_INTERVAL_S)
            time.sleep(self._plan.settle_s)
            resident.append(sum(node.memory_info().rss for node in nodes))
        counters = [view.counters for view in self._client.nodes()]
        self._values["rss_bytes_per_task"].append((resident[1] - resident[0]) / (tasks - first))
        self._values["index_bytes_per_task"].append(
            sum(node_counters["index_bytes"] for node_counters in counters) / tasks
        )
        self._values["cached_bytes"].append(sum(node_counters["cached_bytes"] for node_counters in counters))
        self._values["rss_bytes"].append(resident[1])

    def _probe(self, case: str, handler: str = "probe", client: Client | None = None) -> None:
        """Record the start delay of probes, and the rate at which the backlog ran meanwhile."""
        client, file = client or self._client, self._directory / case
        submitter = client.options(tenant="small")
        time.sleep(self._plan.settle_s)
        executed_before, began = executed(client), time.monotonic()
        sent = open_loop(
            lambda _due: submitter.submit(handler, time.monotonic_ns(), str(file)),
            per_s=PROBES_PER_S,
            seconds=self._plan.seconds,
            threads=THREADS,
        )
        if sent.failed:
            raise RuntimeError(f"{sent.failed} of {sent.count} submits failed: {sent.why}")
        waits_s = started_waits(file, sent.count)
        time.sleep(TASK_S + POLL_INTERVAL_S)  # until the last probe is counted as executed
        # The tasks that ran meanwhile and were not probes came from the backlog.
        others = max(0, executed(client) - executed_before - sent.count)
        self._values[f"backlog_per_s_{case}"].append(others / (time.monotonic() - began))
        for percent in (50, 99):
            self._values[f"start_p{percent}_ms_{case}"].append(percentile(waits_s, percent) * 1000)

    def _probe_during_kill(self) -> None:
        """Kill a follower a quarter of the way through the probes, which are submitted to the other nodes."""
        views = self._client.nodes()
        victim = next(view for view in views if not view.is_leader)
        kill = threading.Timer(self._plan.settle_s + self._plan.seconds / 4, self._running.cluster.kill, [victim.name])
        with Client(",".join(view.api for view in views if view is not victim)) as survivors:
            kill.start()
            try:
                self._probe("node_killed", client=survivors)
            finally:
                kill.cancel()
                kill.join()


def measure(kafka: str, directory: Path, plan: Plan, cases: Collection[str], values: Values) -> None:
    environment = {"QUORATE_CACHE_MB": str(CACHE_MB)}
    with running_cluster(directory / "cluster", HANDLERS, kafka, nodes=NODES, environment=environment) as running:
        Experiment(running, kafka, directory, plan, values).run(cases)


def figures_of(values: Values, skip_reason: str) -> dict[str, Any]:
    """Return all figures. `skip_reason` explains those that were not measured."""
    figures = {}
    for case in ("idle", *CASES):
        p50, p99, rate = f"start_p50_ms_{case}", f"start_p99_ms_{case}", f"backlog_per_s_{case}"
        figures[p50] = figure(values[p50], "ms", skip_reason=skip_reason)
        figures[p99] = figure(
            values[p99], "ms", TASK_S * 1000 if case in FLOODS else None, at_most=True, skip_reason=skip_reason
        )
        if case in BLOCKED:
            ratios = [loaded / idle for loaded, idle in zip(values[p99], values["start_p99_ms_idle"], strict=False)]
            figures[f"start_p99_to_idle_{case}"] = figure(ratios, "", 2.0, at_most=True, skip_reason=skip_reason)
        if case != "idle":
            figures[rate] = figure(values[rate], "1/s", skip_reason=skip_reason)
    targets = {"rss_bytes_per_task": 8, "index_bytes_per_task": 8, "cached_bytes": None, "rss_bytes": None}
    return figures | {
        name: figure(values[name], "B", target, at_most=True, skip_reason=skip_reason)
        for name, target in targets.items()
    }


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--tasks", type=int, default=FULL.tasks, help="size of the backlog (default: %(default)s)")
    parser.add_argument("--runs", type=int, default=FULL.runs, help="number of runs, each on a new cluster")
    parser.add_argument(
        "--only", nargs="*", choices=CASES, default=CASES, help="cases to run; none measures only memory"
    )
    options = parser.parse_args()
    plan, values = replace(QUICK if options.quick else FULL, tasks=options.tasks, runs=options.runs), Values(list)
    tasks_min = round(FULL_SPEED_PER_S * len(CASES) * (plan.settle_s + plan.seconds))
    if plan.tasks < tasks_min:
        parser.error(f"--tasks must be at least {tasks_min}, or the backlog could run out before the last case")
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for run in range(0 if skip_reason else plan.runs):
            measure(kafka, directory / str(run), plan, options.only, values)
    print_report(
        "fairness", plan.runs, figures_of(values, skip_reason or "not selected by --only"), as_json=options.json
    )


if __name__ == "__main__":
    main()
