"""One side of `bench.versus`: a cluster that runs a short workload, a *turn*, whenever it is asked to.

Usage: `python -m bench.workloads.turns DIRECTORY KAFKA NODES`

It prints a line when the cluster is ready. It then reads workload names from standard input, and prints a time in
milliseconds for each. It uses only what release 0.3.0 has.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench.cost import THREADS, ResourceUsage
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import FLOOD_HANDLERS, RunningCluster, running_cluster
from bench.scale import VOTERS
from bench.workloads.drain import with_descendants
from bench.workloads.task_starts import load

HANDLERS = ("bench.handlers.turn_handlers", *FLOOD_HANDLERS)
TURN_S = 1.5
SETTLE_S = 0.3  # so that the end of a turn does not overlap the other side's next one
TIMEOUT_S = 120.0


def median_s(call: Callable[[], object]) -> float:
    times_s, deadline = [], time.perf_counter() + TURN_S
    while (started := time.perf_counter()) < deadline:
        call()
        times_s.append(time.perf_counter() - started)
    return statistics.median(times_s)


def round_trip(running: RunningCluster) -> float:
    return median_s(lambda: running.client.submit("send", 1).result(TIMEOUT_S))


def collect(count: int, running: RunningCluster) -> float:
    return median_s(lambda: list(running.client.submit_many("send", zip(range(count))).results(TIMEOUT_S))) / count


def until_done(count: int, order_key: str, running: RunningCluster) -> float:
    started = time.perf_counter()
    running.client.options(order_key=order_key).submit_many("send", zip(range(count))).wait(TIMEOUT_S)
    return (time.perf_counter() - started) / count


def drain(count: int, handler: str, running: RunningCluster) -> float:
    client, scope = running.client, f"handler:{handler}"
    client.pause(scope)
    group = client.submit_many(handler, [()] * count)
    time.sleep(SETTLE_S)
    started = time.perf_counter()
    client.resume(scope)
    group.wait(TIMEOUT_S)
    return (time.perf_counter() - started) / count


def start(per_s: int, running: RunningCluster) -> float:
    with tempfile.TemporaryDirectory() as folder:
        return statistics.median(load(running.client, Path(folder) / "starts", per_s, TURN_S).waits_s)


def single_cpu(running: RunningCluster) -> float:
    processes = with_descendants([int(node["pid"]) for node in running.nodes])
    before = ResourceUsage.now(processes)
    sent = open_loop(lambda _due: running.client.submit("nothing"), per_s=200, seconds=TURN_S, threads=THREADS)
    if sent.failed:
        raise RuntimeError(f"{sent.failed} of {sent.count} submits failed: {sent.why}")
    return ResourceUsage.now(processes).cpu_s_since(before) / sent.count


WORKLOADS: dict[str, Callable[[RunningCluster], float]] = {  # each returns seconds per task
    "round_trip": round_trip,
    "collect_10": partial(collect, 10),
    "collect_30000": partial(collect, 30_000),
    "one_order_key": partial(until_done, 200, "one"),
    "start_200": partial(start, 200),
    "start_1000": partial(start, 1000),
    "single_cpu": single_cpu,
    "bulk": partial(until_done, 30_000, ""),
    "drain": partial(drain, 60_000, "nothing"),
    "drain_exactly_once": partial(drain, 30_000, "nothing_once"),
}


def main() -> None:
    _, directory, kafka, count = sys.argv
    with running_cluster(Path(directory), HANDLERS, kafka, nodes=int(count), voters=min(VOTERS, int(count))) as running:
        print("ready", flush=True)
        for line in sys.stdin:
            seconds = WORKLOADS[line.strip()](running)
            time.sleep(SETTLE_S)
            print(1000 * seconds, flush=True)


if __name__ == "__main__":
    main()
