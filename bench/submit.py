"""Measure the throughput and latency of submits.

Usage: `python -m bench.submit [--json] [--quick]`

This process submits to a cluster of three nodes, and every submit waits for the Kafka broker's acknowledgment. Each
round takes these measurements, in this order:

1. Latency (`submit_one_p50_ms`, `submit_one_p99_ms`): one caller submits one task at a time to the idle cluster.
2. Batch throughput (`submit_many_per_s_api`): one call submits many tasks. Their lane (scheduling class) is paused, so
   none of them runs.
3. Batch throughput under load (`submit_many_per_s_api_running`): the same, while the nodes run tasks on the same cores.
4. Concurrent callers (`submit_ones_*`): 64 callers in one event loop each submit one task at a time. They are timed
   until all tasks have run. The CPU time per task is reported for the callers, the nodes and the broker.
5. Embedded batch throughput (`submit_many_per_s_embedded`): as in 2, but directly to a node inside this process.
"""

from __future__ import annotations

import asyncio
import shutil
import statistics
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

from bench.harness.backlog import HANDLER, bench_broker, fresh_prefix
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import RunningCluster, executed, running_cluster
from bench.workloads.drain import HANDLERS, LANE, cpu_seconds, with_descendants
from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.node.node import Node
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.task import NewTask
from quorate.executor import encode_arguments

EMBEDDED_TASKS = 5_000  # per call, so that acknowledgments arrive while the rest is still being encoded
TIMEOUT_S = 30.0
CALLERS = 64
QUIET_S = 1.0  # pause before single submits, so that the cluster has finished with earlier tasks
SLEEP_S = 0.005  # between two polls, and between two submits of the latency measurement


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """The size of a benchmark run.

    Attributes:
        rounds: How often each measurement is taken.
        many: The number of tasks for batch throughput. The embedded node gets twice as many.
        ones: The number of submits whose latency is measured.
        callers_s: How long the concurrent callers keep submitting.
    """

    rounds: int
    many: int
    ones: int
    callers_s: float


FULL = Size(rounds=5, many=100_000, ones=500, callers_s=8.0)
QUICK = Size(rounds=3, many=40_000, ones=200, callers_s=4.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class SingleSubmits:
    """The result of the concurrent callers. `cpu_us` is the CPU time per task of the callers, nodes and broker."""

    per_s: float
    cpu_us: Mapping[str, float]


@dataclass(frozen=True, slots=True, kw_only=True)
class Round:
    """The results of one round."""

    api_per_s: float
    api_running_per_s: float
    embedded_per_s: float
    ones: SingleSubmits  # from the concurrent callers
    one_ms: tuple[float, ...]  # the latency of each submit to the idle cluster


def many_per_s(client: Client, count: int) -> float:
    """Submit `count` tasks in one call, and return the tasks per second."""
    arguments = [()] * count
    started = time.perf_counter()
    client.submit_many(HANDLER, arguments)
    return count / (time.perf_counter() - started)


def submit_latencies_ms(client: Client, count: int) -> tuple[float, ...]:
    latencies_ms = []
    for _ in range(count):
        started = time.perf_counter()
        client.submit(HANDLER)
        latencies_ms.append((time.perf_counter() - started) * 1e3)
        time.sleep(SLEEP_S)
    return tuple(latencies_ms)


def measure_concurrent_callers(nodes: RunningCluster, seconds: float) -> SingleSubmits:
    """Measure concurrent callers that submit one task at a time, until all their tasks have been executed."""
    executed_before, cpu_before_s = executed(nodes.client), cpu_s(nodes)
    began = time.monotonic()

    async def call(client: AsyncClient) -> int:
        count = 0
        while time.monotonic() < began + seconds:
            await client.submit(HANDLER)
            count += 1
        return count

    async def submit_all() -> int:
        async with AsyncClient(",".join(str(node["api"]) for node in nodes.nodes)) as client:
            return sum(await asyncio.gather(*(call(client) for _ in range(CALLERS))))

    count = asyncio.run(submit_all())
    while executed(nodes.client) < executed_before + count:
        if time.monotonic() > began + seconds + TIMEOUT_S:
            raise RuntimeError(f"not all of {count} tasks had run after {TIMEOUT_S:g} s")
        time.sleep(SLEEP_S)
    per_s = count / (time.monotonic() - began)
    cpu_us = {party: (after_s - cpu_before_s[party]) / count * 1e6 for party, after_s in cpu_s(nodes).items()}
    return SingleSubmits(per_s=per_s, cpu_us=cpu_us)


def cpu_s(nodes: RunningCluster) -> dict[str, float]:
    """Return the CPU time used so far. A broker that this program did not start is not counted."""
    this_process, node_processes = psutil.Process(), with_descendants([int(node["pid"]) for node in nodes.nodes])
    broker = [each for each in this_process.children() if each not in node_processes]
    return {"callers": cpu_seconds([this_process]), "nodes": cpu_seconds(node_processes), "broker": cpu_seconds(broker)}


def embedded_per_s(node: Node, count: int) -> float:
    """Submit `count` tasks directly to a node in this process, and return the tasks per second."""
    tasks = [NewTask(handler=HANDLER, arguments=encode_arguments((), {}))] * EMBEDDED_TASKS
    started = time.perf_counter()
    for _ in range(count // EMBEDDED_TASKS):
        failed = [answer for answer in node.submit(tasks, timeout_s=TIMEOUT_S) if answer.error is not None]
        if failed:
            raise RuntimeError(f"{len(failed)} of {len(tasks)} were not stored: {failed[0].error}")
    return count / (time.perf_counter() - started)


@contextmanager
def embedded_node(kafka: str, directory: Path) -> Iterator[Node]:
    listen, api = (f"127.0.0.1:{port}" for port in free_ports(2))
    node = Node(
        NodeSettings(
            listen=listen,
            kafka=kafka,
            handlers=HANDLERS,
            data_dir=directory,
            api=api,
            name="embedded",
            prefix=fresh_prefix(),
        )
    )
    node.start()
    try:
        while not node.view().ready:
            time.sleep(SLEEP_S)
        yield node
    finally:
        node.stop(0.0)


def measure(kafka: str, directory: Path, size: Size) -> Round:
    with running_cluster(directory / "nodes", HANDLERS, kafka, workers=1) as nodes:
        client = nodes.client
        time.sleep(QUIET_S)
        latencies_ms = submit_latencies_ms(client, size.ones)
        client.pause(f"lane:{LANE}")
        many_per_s(client, 1000)  # warm-up: the first calls wait while nodes reserve growing ranges of task IDs
        api = many_per_s(client, size.many)
        client.resume(f"lane:{LANE}")
        running = many_per_s(client, size.many)
        while any(lane.tasks for lane in client.lanes()[0].backlog):
            time.sleep(QUIET_S)
        callers = measure_concurrent_callers(nodes, size.callers_s)
    with embedded_node(kafka, directory / "embedded") as node:
        node.change_limit("pause", f"lane:{LANE}", None, who="bench", timeout_s=TIMEOUT_S)
        embedded_per_s(node, EMBEDDED_TASKS)  # warm-up
        embedded = embedded_per_s(node, 2 * size.many)
    return Round(api_per_s=api, api_running_per_s=running, embedded_per_s=embedded, ones=callers, one_ms=latencies_ms)


def main() -> None:
    options = bench_options(__doc__).parse_args()
    size = QUICK if options.quick else FULL
    directory = disk_directory(options.directory)
    try:
        with bench_broker(options.directory) as kafka:
            rounds = [measure(kafka, directory / str(number), size) for number in range(size.rounds)]
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    # `quantiles` returns p1 to p99, so index 49 is p50 and index 98 is p99.
    percentiles = [statistics.quantiles(result.one_ms, n=100) for result in rounds]
    figures = {
        "submit_many_per_s_api": figure([result.api_per_s for result in rounds], "1/s", target=60_000),
        "submit_many_per_s_embedded": figure([result.embedded_per_s for result in rounds], "1/s", target=120_000),
        "submit_ones_per_s_64": figure([result.ones.per_s for result in rounds], "1/s", target=5_000),
        **{
            f"submit_ones_cpu_us_{party}": figure([result.ones.cpu_us[party] for result in rounds], "us")
            for party in rounds[0].ones.cpu_us
        },
        "submit_one_p50_ms": figure([each[49] for each in percentiles], "ms", target=3, at_most=True),
        "submit_one_p99_ms": figure([each[98] for each in percentiles], "ms", target=6, at_most=True),
        "submit_many_per_s_api_running": figure([result.api_running_per_s for result in rounds], "1/s"),
    }
    print_report("submit", size.rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
