"""Compare a node that has default settings with the best pool of a fixed size, on real work.

Usage: `python -m bench.workloads [--json] [--quick] [--on-worker] [--only NAME ...]`

Each workload runs on a new node, and in plain pools of several sizes. Successful tasks are counted from ten seconds
after a cold start. With `--quick`, only the size that is expected to be best is tried. With `--on-worker`, one
`quorate worker` is compared with the node instead.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from bench.handlers import real_handlers
from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from bench.harness.running_worker import running_worker
from bench.workloads.catalog import CORES, MEMORY_MB, MIXED_S, WORKLOADS, Workload
from quorate.cluster.local.free_ports import free_ports
from quorate.executor.running.worker_process.process_tree import resident_bytes

WARM_UP_S = 10.0
SAMPLE_S = 0.1  # also the interval between short tasks
TARGET = 0.9

Figures = dict[str, Any]


class Measured(NamedTuple):
    """The successful tasks per second, and the median and highest number of running tasks."""

    per_s: float
    running: float
    running_max: int


class Log:
    """Follows the file in which the tasks of one workload log their starts and ends."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.write_bytes(b"")
        self._running: list[int] = []
        self._succeeded: list[tuple[float, int]] = []

    def sample(self) -> None:
        events = self.path.read_bytes()
        self._running.append(2 * events.count(real_handlers.STARTED) - len(events))
        self._succeeded.append((time.monotonic(), events.count(real_handlers.SUCCEEDED)))

    def result(self) -> Measured:
        (first_s, first), (last_s, last) = self._succeeded[0], self._succeeded[-1]
        return Measured((last - first) / (last_s - first_s), statistics.median(self._running), max(self._running))


def measure(logs: Sequence[Log], seconds: float, each_sample: Callable[[], None] = lambda: None) -> list[Measured]:
    """Watch the logs of workloads that have just started."""
    time.sleep(WARM_UP_S)
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        for log in logs:
            log.sample()
        each_sample()
        time.sleep(SAMPLE_S)
    return [log.result() for log in logs]


@contextlib.contextmanager
def program(module: str, *arguments: object) -> Iterator[None]:
    """Run a module in a session of its own, as a node is. Linux shares the CPU equally among sessions."""
    process = subprocess.Popen([sys.executable, "-m", module, *map(str, arguments)], start_new_session=True)
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def http_server() -> Iterator[str]:
    """Start a server, and yield its URL."""
    (port,) = free_ports(1)
    with program("bench.workloads.http_service", port):
        for _ in range(300):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                break
            time.sleep(0.1)
        yield f"http://127.0.0.1:{port}"


def in_pools(pools: Sequence[tuple[Workload, int]], seconds: float, directory: Path) -> list[Measured]:
    """Run each workload in a pool of the given size, all at the same time. Each has its own instance of its service."""
    logs = [Log(directory / f"pool-{number}.log") for number in range(len(pools))]
    with http_server() as server:
        described = [
            (workload.handler, size, f"{server}/{workload.service}/{number}", str(logs[number].path))
            for number, (workload, size) in enumerate(pools)
        ]
        with program("bench.workloads.plain_pool", json.dumps(described)):
            return measure(logs, seconds)


def best_pool(workload: Workload, directory: Path, *, is_quick: bool) -> Measured:
    pools = [(workload, size) for size in (workload.sizes[:1] if is_quick else workload.sizes)]
    rounds = [[pool] for pool in pools] if workload.needs_machine else [pools]
    return max(result for together in rounds for result in in_pools(together, workload.seconds, directory))


def on_node(
    workloads: Sequence[Workload],
    seconds: float,
    kafka: str,
    directory: Path,
    *,
    is_tuned: bool = False,
    on_worker: bool = False,
) -> tuple[list[Measured], Figures]:
    """Run the workloads on one node, and short tasks too if there are several. Also return further figures."""
    # The first two settings do not affect the pools, and the third stands for the limit of a container.
    settings = {"QUORATE_GRACE_S": "0", "QUORATE_MAX_BACKLOG_S": "1000000", "QUORATE_MEMORY_MB": str(MEMORY_MB)}
    if is_tuned:
        settings["BENCH_CONCURRENCY"] = json.dumps({workload.handler: workload.mixed_size for workload in workloads})
    logs = [Log(directory / f"{workload.handler}.log") for workload in workloads]
    short_log, memory_bytes = Log(directory / "short.log").path, list[int]()
    modules = [real_handlers.__name__]
    cluster = running_cluster(
        directory / "node", () if on_worker else modules, kafka, nodes=1, workers=CORES, environment=settings
    )
    with http_server() as server, cluster as running, contextlib.ExitStack() as stack:
        client, pid = running.client, running.nodes[0]["pid"]
        if on_worker:
            pid = stack.enter_context(running_worker(["--api", running.nodes[0]["api"]], modules, settings))
        node = psutil.Process(pid)
        for workload, log in zip(workloads, logs, strict=True):
            client.pause(f"handler:{workload.handler}")
            client.submit_many(workload.handler, [(f"{server}/{workload.service}/0", str(log.path))] * workload.tasks)
        for workload in workloads:
            client.resume(f"handler:{workload.handler}")
        samples = count()

        def each_sample() -> None:
            if len(workloads) > 1:
                client.submit("short", time.monotonic(), str(short_log))
            if next(samples) % 20 == 0:
                memory_bytes.append(sum(resident_bytes(each.pid) for each in [node, *node.children(recursive=True)]))

        results = measure(logs, seconds, each_sample)
    figures = {"peak_memory_mb": figure([max(memory_bytes) >> 20], "MB", MEMORY_MB, at_most=True)}
    if waits_ms := [1_000 * float(line) for line in short_log.read_text().split()]:
        percentiles = statistics.quantiles(waits_ms, n=100)
        figures |= {f"short_wait_p{rank}_ms": figure([percentiles[rank - 1]], "ms") for rank in (50, 95)}
    return results, figures


def alone(workload: Workload, kafka: str, directory: Path, *, is_quick: bool) -> Figures:
    best = best_pool(workload, directory, is_quick=is_quick)
    (node,), figures = on_node([workload], workload.seconds, kafka, directory)
    return {
        "share_of_best_pool": figure([node.per_s / best.per_s], "", TARGET),
        "tasks_per_s": figure([node.per_s], "1/s"),
        "running": figure([node.running], ""),
        "running_max": figure([node.running_max], "", workload.running_max, at_most=True),
        "best_pool_size": figure([best.running_max], ""),
        **figures,
    }


def mixed(kafka: str, directory: Path) -> Figures:
    """Compare with plain pools, and with a node on which each handler has the `concurrency` of its pool."""
    named = {name: workload for name, workload in WORKLOADS.items() if workload.mixed_size}
    workloads = list(named.values())
    pools = in_pools([(workload, workload.mixed_size) for workload in workloads], MIXED_S, directory)
    tuned, _ = on_node(workloads, MIXED_S, kafka, directory, is_tuned=True)
    results, figures = on_node(workloads, MIXED_S, kafka, directory)
    return {
        "share_of_tuned_node": figure([mean_share(results, tuned, MIXED_S)], "", TARGET),
        "share_of_pools": figure([mean_share(results, pools, MIXED_S)], "", TARGET),
        **{
            f"{name}_per_s_{where}": figure([measured.per_s], "1/s")
            for name, *row in zip(named, results, tuned, pools, strict=True)
            for where, measured in zip(("node", "tuned", "pool"), row, strict=True)
        },
        **figures,
    }


def worker_beside_node(name: str, kafka: str, directory: Path) -> Figures:
    workloads = [each for each in WORKLOADS.values() if each.mixed_size] if name == "mixed" else [WORKLOADS[name]]
    seconds = MIXED_S if name == "mixed" else workloads[0].seconds
    node, _ = on_node(workloads, seconds, kafka, directory)
    worker, figures = on_node(workloads, seconds, kafka, directory, on_worker=True)
    return {
        "share_of_node": figure([mean_share(worker, node, seconds)], "", TARGET),
        "tasks_per_s": figure([sum(each.per_s for each in worker)], "1/s"),
        **figures,
    }


def mean_share(results: Sequence[Measured], others: Sequence[Measured], seconds: float) -> float:
    pairs = zip(results, others, strict=True)
    return statistics.geometric_mean((1 + seconds * one.per_s) / (1 + seconds * other.per_s) for one, other in pairs)


def main() -> None:
    parser, names = bench_options(__doc__), [*WORKLOADS, "mixed"]
    parser.add_argument("--only", nargs="+", choices=names, default=names, metavar="NAME")
    parser.add_argument("--on-worker", action="store_true")
    options = parser.parse_args()
    directory, figures = disk_directory(options.directory), Figures()
    try:
        with bench_broker(options.directory) as kafka:
            for name in options.only:
                if options.on_worker:
                    found = worker_beside_node(name, kafka, directory)
                elif name == "mixed":
                    found = mixed(kafka, directory)
                else:
                    found = alone(WORKLOADS[name], kafka, directory, is_quick=options.quick)
                figures |= {f"{name}_{field}": value for field, value in found.items()}
                print(f"{name}: {next(iter(found.values()))['median']:.2f}", file=sys.stderr)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report("workloads", 1, figures, as_json=options.json)


if __name__ == "__main__":
    main()
