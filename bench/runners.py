"""Measure the overhead of a task in each kind of runner.

Usage: `python -m bench.runners [--json] [--quick] [--threads]`

A standalone executor runs no-op tasks in Python, Java, C, a remote worker and an HTTP service. For each kind, a round
measures the maximum throughput, and then the latency of single tasks from offer to outcome. `--threads` breaks the CPU
time down by thread.

The executor is the part of a node that schedules tasks, and a *runner* is anything that runs them for it. To *offer* a
task is to pass it to the executor. A `Source` says where handlers are loaded from, a `Form` whether they run in a
process, in threads or in an event loop, and a `Lane` whether they are short or long and compute or wait.
"""

from __future__ import annotations

import os
import threading
from collections import defaultdict
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from bench.cost import ResourceUsage
from bench.harness.callers import percentile
from bench.harness.compilers import CompilerMissing, compiled_c, compiled_java
from bench.harness.measurement import bench_options, figure, print_report
from bench.workloads.drain import with_descendants
from bench.workloads.remote import grpc_worker, http_service
from bench.workloads.standalone import StandaloneExecutor, standalone_executor
from quorate.executor import Form, Lane, Source

HANDLERS = Path(__file__).with_name("handlers")
WORKERS = 1  # the executor adds one for short tasks, so two processes run tasks
WARM_TASKS = 30_000  # lets the JVM compile its hot code
SHOWN_US = 0.3  # threads that use less CPU time per task are not listed


@cache
def _java() -> Source:
    return compiled_java(HANDLERS / "Noop.java")


@cache
def _c() -> Source:
    return compiled_c(HANDLERS / "noop.c")


def _python(form: Form, module: str = "noop_handlers") -> Source:
    return Source(name=str(form), parts=(f"bench.handlers.{module}",), form=form)


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind:
    """A kind of runner.

    `start` creates an executor whose `noop` handler uses it. `target` is in tasks per second. `share` is the
    fraction of the planned tasks to run, which is below 1 for slow runners.
    """

    start: Callable[[], AbstractContextManager[StandaloneExecutor]]
    target: float
    share: float = 1.0


def _local(lane: Lane, source: Callable[[], Source]) -> Callable[[], AbstractContextManager[StandaloneExecutor]]:
    """Return a `Kind.start` for runners that the executor starts itself. `source` is called late, as it may compile."""
    return lambda: standalone_executor(lane, source(), workers=WORKERS)


KINDS = {
    "process": Kind(start=_local(Lane.CPU_SHORT, lambda: _python(Form.PROCESS)), target=150_000),
    "thread": Kind(start=_local(Lane.CPU_SHORT, lambda: _python(Form.THREADS)), target=100_000),
    "asyncio": Kind(start=_local(Lane.IO_SHORT, lambda: _python(Form.LOOP, "async_noop_handlers")), target=100_000),
    "jvm": Kind(start=_local(Lane.CPU_SHORT, _java), target=100_000),
    "native": Kind(start=_local(Lane.CPU_SHORT, _c), target=170_000),
    "grpc": Kind(start=lambda: grpc_worker(WORKERS), target=60_000, share=0.2),
    "http": Kind(start=lambda: http_service(WORKERS), target=8_000, share=0.05),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The size of a run: `tasks` for measuring throughput, and `singles` run one at a time for measuring latency."""

    rounds: int
    tasks: int
    singles: int


FULL = Plan(rounds=5, tasks=200_000, singles=1_000)
QUICK = Plan(rounds=1, tasks=50_000, singles=200)
Values = defaultdict[str, list[float]]


def measure(name: str, plan: Plan, values: Values) -> None:
    """Measure one round of one kind of runner."""
    with KINDS[name].start() as standalone:
        share = KINDS[name].share
        standalone.tasks_per_s(int(WARM_TASKS * share))
        values[f"{name}_per_s"].append(standalone.tasks_per_s(int(plan.tasks * share)))
        waits_s = standalone.waits_s(plan.singles)
    for percent in (50, 99):
        values[f"{name}_p{percent}_us"].append(percentile(waits_s, percent) * 1e6)


def show_threads(name: str, plan: Plan) -> None:
    """Print the CPU time per task of each thread: by name in this process, and by ID in the runners."""
    with KINDS[name].start() as standalone:
        count = int(plan.tasks * KINDS[name].share)
        standalone.tasks_per_s(int(WARM_TASKS * KINDS[name].share))
        before = ResourceUsage.now(with_descendants([os.getpid()]))
        tasks_per_s = standalone.tasks_per_s(count)
        after = ResourceUsage.now(with_descendants([os.getpid()]))
        names = {(os.getpid(), thread.native_id): thread.name for thread in threading.enumerate()}
    print(f"{name}: {1e6 / tasks_per_s:.1f} us a task")
    used_us = {thread: (ns - before.cpu_ns.get(thread, 0)) / 1e3 / count for thread, ns in after.cpu_ns.items()}
    for thread in sorted(used_us, key=used_us.__getitem__, reverse=True):
        if used_us[thread] >= SHOWN_US:
            process, number = thread
            print(f"    {names.get(thread, f'process {process}, thread {number}'):32} {used_us[thread]:6.1f} us")


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--only", choices=KINDS, action="append", help="measure only this kind; repeatable")
    parser.add_argument("--threads", action="store_true", help="break the CPU time down by thread for each kind")
    options = parser.parse_args()
    plan = QUICK if options.quick else FULL
    if options.threads:
        for name in options.only or KINDS:
            show_threads(name, plan)
    values, skip_reason = Values(list), dict[str, str]()
    for _ in range(plan.rounds):
        for name in options.only or KINDS:
            try:
                measure(name, plan, values)
            except CompilerMissing as missing:
                skip_reason[name] = str(missing)
    figures = {}
    for name in options.only or KINDS:
        figures[f"{name}_per_s"] = figure(
            values[f"{name}_per_s"], "1/s", KINDS[name].target, skip_reason=skip_reason.get(name, "")
        )
        for percent in (50, 99):
            metric = f"{name}_p{percent}_us"
            figures[metric] = figure(values[metric], "us", skip_reason=skip_reason.get(name, ""))
    print_report("runners", plan.rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
