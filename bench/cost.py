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
from dataclasses import dataclass
from pathlib import Path

import psutil

from bench.harness.backlog import HANDLER, disk_and_broker
from bench.harness.measurement import bench_options, figure, tell
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import Running, running_cluster
from bench.workloads.drain import HANDLERS, with_children

RATES = (200, 1_000)
THREADS = 16
WARM_TASKS = 600
MARKED_WITHIN_S = 1.0  # time for the last task to be run, marked and committed
NAMES_WITHIN_S = 10.0
SHOWN_US = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    rounds: int
    seconds: float
    nodes: tuple[int, ...] = (1, 3)


FULL = Size(rounds=3, seconds=10.0)
QUICK = Size(rounds=1, seconds=4.0)

Thread = tuple[int, int]  # process ID and thread ID


@dataclass(frozen=True, slots=True, kw_only=True)
class Spent:
    """The cumulative resource use of a set of processes."""

    cpu_ns: Mapping[Thread, int]
    turns: Mapping[Thread, int]  # how often each thread was scheduled
    written_bytes: int

    @classmethod
    def now(cls, processes: Sequence[psutil.Process]) -> Spent:
        times: dict[Thread, int] = {}
        turns: dict[Thread, int] = {}
        for process in processes:
            for folder in Path(f"/proc/{process.pid}/task").iterdir():
                thread = process.pid, int(folder.name)
                times[thread], _, turns[thread] = map(int, (folder / "schedstat").read_text().split())
        written = sum(process.io_counters().write_bytes for process in processes)
        return cls(cpu_ns=times, turns=turns, written_bytes=written)


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """The cost of one task, beyond that of an idle cluster."""

    cpu_us: float
    written_bytes: float
    by_thread_us: Mapping[Thread, float]
    turns_by_thread: Mapping[Thread, float]


def cost_of_task(
    running: Running, rate: int, seconds: float, *, handler: str = HANDLER, arguments: Sequence[object] = ()
) -> Cost:
    processes = with_children([int(node["pid"]) for node in running.nodes])
    span_s = seconds + MARKED_WITHIN_S
    before = Spent.now(processes)
    time.sleep(span_s)
    idle = Spent.now(processes)
    began = time.monotonic()
    client = running.client
    sent = open_loop(lambda _due: client.submit(handler, *arguments), per_s=rate, seconds=seconds, threads=THREADS)
    if sent.failed:
        raise RuntimeError(f"{sent.failed} of {sent.count} submits failed: {sent.why}")
    time.sleep(MARKED_WITHIN_S)
    longer = (time.monotonic() - began) / span_s
    after = Spent.now(processes)

    def of_task(field: str) -> dict[Thread, float]:
        first, second, third = (getattr(each, field) for each in (before, idle, after))
        return {
            thread: (now - second.get(thread, 0) - (second.get(thread, 0) - first.get(thread, 0)) * longer) / sent.count
            for thread, now in third.items()
        }

    cpu_us = {thread: ns / 1e3 for thread, ns in of_task("cpu_ns").items()}
    written = after.written_bytes - idle.written_bytes - (idle.written_bytes - before.written_bytes) * longer
    return Cost(
        cpu_us=sum(cpu_us.values()),
        written_bytes=written / sent.count,
        by_thread_us=cpu_us,
        turns_by_thread=of_task("turns"),
    )


def thread_names(pid: int) -> dict[Thread, str]:
    """Return each thread's Python name, or its system name if it has none."""
    names = {
        (pid, int(folder.name)): (folder / "comm").read_text().strip() for folder in Path(f"/proc/{pid}/task").iterdir()
    }
    spy = Path(sysconfig.get_path("scripts")) / "py-spy"
    told = subprocess.run(
        [spy, "dump", "--json", "--pid", str(pid)], capture_output=True, text=True, timeout=NAMES_WITHIN_S, check=False
    )
    if told.returncode == 0:
        names |= {(pid, one["os_thread_id"]): one["thread_name"] for one in json.loads(told.stdout)}
    return names


def show_threads(running: Running, cost: Cost) -> None:
    nodes = [int(node["pid"]) for node in running.nodes]
    names = {thread: name for pid in nodes for thread, name in thread_names(pid).items()}
    used_us: defaultdict[str, float] = defaultdict(float)
    turns: defaultdict[str, float] = defaultdict(float)
    for thread, of_thread_us in cost.by_thread_us.items():
        name = names.get(thread, "workers").split("_")[0]
        used_us[name] += of_thread_us
        turns[name] += cost.turns_by_thread[thread]
    for name in sorted(used_us, key=used_us.__getitem__, reverse=True):
        if used_us[name] >= SHOWN_US:
            print(f"    {name:28} {used_us[name]:6.0f} us {turns[name]:6.1f} turns")


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--threads", action="store_true", help="shows the threads of the nodes")
    options = parser.parse_args()
    size = QUICK if options.quick else FULL
    values: defaultdict[str, list[float]] = defaultdict(list)
    with disk_and_broker(options.directory) as (directory, kafka, why):
        for number in range(0 if why else size.rounds):
            for nodes in size.nodes:
                ending = "" if nodes == 1 else f"_{nodes}_nodes"
                with running_cluster(directory / f"{nodes}-{number}", HANDLERS, kafka, nodes=nodes) as running:
                    open_loop(
                        lambda _due, to=running.client: to.submit(HANDLER),
                        per_s=RATES[0],
                        seconds=WARM_TASKS / RATES[0],
                        threads=THREADS,
                    )
                    for rate in RATES:
                        cost = cost_of_task(running, rate, size.seconds)
                        values[f"cpu_us_{rate}{ending}"].append(cost.cpu_us)
                        values[f"written_bytes_{rate}{ending}"].append(cost.written_bytes)
                        if options.threads:
                            print(f"{nodes} nodes, {rate}/s: {cost.cpu_us:.0f} us, {cost.written_bytes:.0f} B")
                            show_threads(running, cost)
        shutil.rmtree(directory, ignore_errors=True)
    figures = {
        name: figure(of, "us" if name.startswith("cpu") else "B", 300 if name.startswith("cpu") else None, at_most=True)
        for name, of in values.items()
    }
    tell("cost", size.rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
