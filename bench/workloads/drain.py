"""Measure how fast real nodes run a backlog. This is the part of `bench.noop` that needs a cluster.

The backlog is written in one Kafka transaction, so the nodes see all of it appear together. Pausing the handler while
submitting would not work, because nodes read and cache paused tasks, and that work would go unmeasured. The clock runs
from the first executed task to the last, according to one node's count of the whole cluster's executed tasks. Polling
costs that node some time, and the last report can be one poll late.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.harness.backlog import HANDLER, fill, task_record
from bench.harness.running_cluster import RunningCluster, running_cluster
from quorate.cluster.client.client import Client
from quorate.cluster.values.log.queues import QueueId

HANDLERS = ("bench.handlers.noop_handlers",)
LANE = "cpu-short"  # the scheduling class of the tasks
POLL_INTERVAL_S = 0.05
STALL_TIMEOUT_S = 20.0


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainResult:
    """The result of running a backlog. `cpu_us_per_task` covers the nodes and their workers, but not the broker."""

    tasks_per_s: float
    cpu_us_per_task: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Backlog:
    """A backlog and its cluster. `workers` is per node. `handler` takes no arguments and is declared in `LANE`."""

    nodes: int
    workers: int
    tasks: int
    modules: Sequence[str] = HANDLERS
    handler: str = HANDLER


class _Progress(NamedTuple):
    """The number of executed tasks and the CPU time used, at the monotonic time `at_s`."""

    at_s: float
    executed: int
    cpu_s: float


def drain(kafka: str, directory: Path, backlog: Backlog) -> DrainResult:
    """Run the backlog on a new cluster and measure it. `directory` must be new."""
    with (
        running_cluster(directory, backlog.modules, kafka, nodes=backlog.nodes, workers=backlog.workers) as running,
        Client(str(running.nodes[0]["api"])) as client,
    ):
        client.nodes()  # connect before the tasks appear
        fill_lane(running, kafka, backlog.tasks, handler=backlog.handler)
        return _measure_progress(client, backlog.tasks, with_descendants([int(node["pid"]) for node in running.nodes]))


def fill_lane(running: RunningCluster, kafka: str, tasks: int, *, handler: str = HANDLER) -> None:
    """Store `tasks` tasks without arguments. The nodes start on them when this returns."""
    record = task_record(QueueId(handler, lane=LANE))
    fill(kafka, running.prefix, running.client.reserve(tasks), record, is_atomic=True)


def _measure_progress(client: Client, tasks: int, processes: list[psutil.Process]) -> DrainResult:
    """Poll one node until `tasks` tasks are executed, and measure from the first poll that shows progress."""
    first_progress: _Progress | None = None
    executed, progressed_at = 0, time.monotonic()
    before_polling = _Progress(progressed_at, 0, cpu_seconds(processes))
    while executed < tasks:
        views = client.nodes()  # empty if the node responds too late
        now = time.monotonic()
        if views and views[0].executed > executed:
            executed, progressed_at = views[0].executed, now
            if first_progress is None and executed < tasks:
                first_progress = _Progress(now, executed, cpu_seconds(processes))
        elif now - progressed_at > STALL_TIMEOUT_S:
            raise RuntimeError(f"no task ran for {STALL_TIMEOUT_S:g} s; {tasks - executed} were left")
        time.sleep(POLL_INTERVAL_S)
    # A tiny backlog can finish between two polls, so that no poll shows partial progress.
    baseline = first_progress or before_polling
    measured_tasks = executed - baseline.executed
    return DrainResult(
        tasks_per_s=measured_tasks / (progressed_at - baseline.at_s),
        cpu_us_per_task=(cpu_seconds(processes) - baseline.cpu_s) * 1e6 / measured_tasks,
    )


def with_descendants(pids: list[int]) -> list[psutil.Process]:
    """Return these processes and all their descendants."""
    nodes = [psutil.Process(pid) for pid in pids]
    return [*nodes, *(child for node in nodes for child in node.children(recursive=True))]


def cpu_seconds(processes: list[psutil.Process]) -> float:
    times = [process.cpu_times() for process in processes if process.is_running()]
    return float(sum(each.user + each.system for each in times))
