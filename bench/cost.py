"""Measure the CPU time and disk writes of a task that is submitted on its own.

Usage: `python -m bench.cost [--json] [--quick] [--threads]`

No-op tasks are submitted one by one at a steady rate, as web requests would do. The figures cover the nodes and their
workers, minus what the same cluster uses when idle. `--threads` breaks the CPU time down by thread, which needs py-spy
(`pip install -e '.[bench]'`) and permission to inspect processes.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sysconfig
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

from bench.harness.backlog import HANDLER, disk_and_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import RunningCluster, running_cluster
from bench.workloads.drain import HANDLERS, with_descendants

RATES = (200, 1_000)
THREADS = 16
WARM_TASKS = 600
MARKED_WITHIN_S = 1.0  # time for the last task to run, be recorded as executed, and have its offset committed
NAMES_WITHIN_S = 10.0
SHOWN_MIN_US = 5.0  # threads that use less CPU time per task are not listed


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """The size of a run: `seconds` of load per rate, on a cluster of each size in `nodes`."""

    rounds: int
    seconds: float
    nodes: tuple[int, ...] = (1, 3)


FULL = Size(rounds=3, seconds=10.0)
QUICK = Size(rounds=1, seconds=4.0)

Thread = tuple[int, int]  # process ID and thread ID


@dataclass(frozen=True, slots=True, kw_only=True)
class ResourceUsage:
    """The cumulative resource use of a set of processes."""

    cpu_ns: Mapping[Thread, int]
    timeslices: Mapping[Thread, int]  # how often each thread was scheduled
    written_bytes: int

    @classmethod
    def now(cls, processes: Sequence[psutil.Process]) -> ResourceUsage:
        times: dict[Thread, int] = {}
        timeslices: dict[Thread, int] = {}
        for process in processes:
            for folder in Path(f"/proc/{process.pid}/task").iterdir():
                thread = process.pid, int(folder.name)
                # The fields are the ns on a CPU, the ns spent waiting for one, and the number of timeslices.
                with suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
                    times[thread], _, timeslices[thread] = map(int, (folder / "schedstat").read_text().split())
        written = sum(process.io_counters().write_bytes for process in processes)
        return cls(cpu_ns=times, timeslices=timeslices, written_bytes=written)

    def cpu_s_since(self, earlier: ResourceUsage) -> float:
        """Return the CPU time used since `earlier`, except by threads that have ended."""
        return sum(ns - earlier.cpu_ns.get(thread, 0) for thread, ns in self.cpu_ns.items()) / 1e9


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """The cost of one task, beyond that of an idle cluster."""

    cpu_us: float
    written_bytes: float
    by_thread_us: Mapping[Thread, float]
    timeslices_by_thread: Mapping[Thread, float]


def cost_of_task(
    running: RunningCluster, rate: int, seconds: float, *, handler: str = HANDLER, arguments: Sequence[object] = ()
) -> Cost:
    """Measure the cluster while idle and then under `rate` submits per second, and return the difference per task."""
    processes = with_descendants([int(node["pid"]) for node in running.nodes])
    span_s = seconds + MARKED_WITHIN_S
    at_start = ResourceUsage.now(processes)
    time.sleep(span_s)
    after_idle = ResourceUsage.now(processes)
    began = time.monotonic()
    client = running.client
    sent = open_loop(lambda _due: client.submit(handler, *arguments), per_s=rate, seconds=seconds, threads=THREADS)
    if sent.failed:
        raise RuntimeError(f"{sent.failed} of {sent.count} submits failed: {sent.why}")
    time.sleep(MARKED_WITHIN_S)
    # The loaded period can be longer than the idle one, so the idle use is scaled to the same length.
    idle_scale = (time.monotonic() - began) / span_s
    after_load = ResourceUsage.now(processes)

    def per_task(field: str) -> dict[Thread, float]:
        """Return each thread's increase in a counter under load, minus its idle increase, per task."""
        start_counts, idle_counts, load_counts = (getattr(usage, field) for usage in (at_start, after_idle, after_load))
        costs = {}
        for thread, total in load_counts.items():
            idle_use = idle_counts.get(thread, 0) - start_counts.get(thread, 0)
            loaded_use = total - idle_counts.get(thread, 0)
            costs[thread] = (loaded_use - idle_use * idle_scale) / sent.count
        return costs

    cpu_us = {thread: ns / 1e3 for thread, ns in per_task("cpu_ns").items()}
    idle_written = after_idle.written_bytes - at_start.written_bytes
    written = after_load.written_bytes - after_idle.written_bytes - idle_written * idle_scale
    return Cost(
        cpu_us=sum(cpu_us.values()),
        written_bytes=written / sent.count,
        by_thread_us=cpu_us,
        timeslices_by_thread=per_task("timeslices"),
    )


def thread_names(pid: int) -> dict[Thread, str]:
    """Return each thread's Python name, or its system name if it has none."""
    names: dict[Thread, str] = {}
    for folder in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            names[pid, int(folder.name)] = (folder / "comm").read_text().strip()
    spy = Path(sysconfig.get_path("scripts")) / "py-spy"
    dump = subprocess.run(
        [spy, "dump", "--json", "--pid", str(pid)], capture_output=True, text=True, timeout=NAMES_WITHIN_S, check=False
    )
    if dump.returncode == 0:
        names |= {(pid, entry["os_thread_id"]): entry["thread_name"] for entry in json.loads(dump.stdout)}
    return names


def show_threads(running: RunningCluster, cost: Cost) -> None:
    """Print the CPU time and timeslices per task, summed by thread name over all nodes."""
    nodes = [int(node["pid"]) for node in running.nodes]
    names = {thread: name for pid in nodes for thread, name in thread_names(pid).items()}
    used_us: defaultdict[str, float] = defaultdict(float)
    timeslices: defaultdict[str, float] = defaultdict(float)
    for thread, thread_us in cost.by_thread_us.items():
        # Threads without a name belong to worker processes. The threads of a pool, `name_N`, are summed.
        name = names.get(thread, "workers").split("_")[0]
        used_us[name] += thread_us
        timeslices[name] += cost.timeslices_by_thread[thread]
    for name in sorted(used_us, key=used_us.__getitem__, reverse=True):
        if used_us[name] >= SHOWN_MIN_US:
            print(f"    {name:28} {used_us[name]:6.0f} us {timeslices[name]:6.1f} turns")


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--threads", action="store_true", help="break the CPU time down by thread")
    options = parser.parse_args()
    size = QUICK if options.quick else FULL
    values: defaultdict[str, list[float]] = defaultdict(list)
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for number in range(0 if skip_reason else size.rounds):
            for nodes in size.nodes:
                suffix = "" if nodes == 1 else f"_{nodes}_nodes"
                with running_cluster(directory / f"{nodes}-{number}", HANDLERS, kafka, nodes=nodes) as running:
                    open_loop(  # warm-up
                        lambda _due, to=running.client: to.submit(HANDLER),
                        per_s=RATES[0],
                        seconds=WARM_TASKS / RATES[0],
                        threads=THREADS,
                    )
                    for rate in RATES:
                        cost = cost_of_task(running, rate, size.seconds)
                        values[f"cpu_us_{rate}{suffix}"].append(cost.cpu_us)
                        values[f"written_bytes_{rate}{suffix}"].append(cost.written_bytes)
                        if options.threads:
                            print(f"{nodes} nodes, {rate}/s: {cost.cpu_us:.0f} us, {cost.written_bytes:.0f} B")
                            show_threads(running, cost)
        shutil.rmtree(directory, ignore_errors=True)
    figures = {}
    for name, samples in values.items():
        unit, target = ("us", 300) if name.startswith("cpu") else ("B", None)
        figures[name] = figure(samples, unit, target, at_most=True)
    print_report("cost", size.rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
