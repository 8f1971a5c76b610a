"""Run a steady mixed workload on three nodes, and check that nothing keeps growing.

Usage: `python -m bench.soak [--json] [--quick] [--minutes N] [--pictures DIR]`
"""

from __future__ import annotations

import random
import shutil
import statistics
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil

from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import RunningCluster, running_cluster
from bench.plots.flood_charts import OWN_COLOUR, Figure
from bench.results import HANDLERS, TIMEOUT_S
from quorate import Client, DeadFilter, new_task

SAMPLE_S = 20
RETENTION_S = 300  # of results and idempotency keys, so that the run reaches a steady state
GROWTH_MAX = 1.1
# The ledger removes an expired idempotency key within the next 65,536 submits with one. That must not take the hour.
UNIQUE_PARTS = 10

Sample = dict[str, float]


def one_second(client: Client, chance: random.Random, repaired: Path) -> tuple[list[int], float]:
    """Submit 200 tasks. Return their keys, and the time in ms until the first had returned its result."""
    started = time.perf_counter()
    client.submit("send", 0).result(TIMEOUT_S)
    round_trip_ms = 1000 * (time.perf_counter() - started)
    tasks = [new_task("compress", [1_000_000]), *(new_task(name, [str(repaired)]) for name in ("broken", "outage"))]
    user = chance.randbytes(16).hex()
    tasks += [new_task("call_api", [chance.expovariate(5.0)], tenant=user) for _ in range(2)]
    tasks += [new_task("send", [5], debounce_key=user, delay_s=2) for _ in range(2)]
    for _ in range(10):
        name = chance.randbytes(16).hex()
        tasks += [
            new_task("download", [chance.expovariate(1.0)], tenant=name),
            *(new_task("send", [1], unique=f"{name}/{part}", unique_for_s=RETENTION_S) for part in range(UNIQUE_PARTS)),
            new_task("send", [2], order_key=name[:2]),
            new_task("nothing", [3], delay_s=chance.uniform(1, SAMPLE_S)),
            new_task("nothing", [4], guarantee="at-most-once"),
        ]
    answers = client.submit_tasks(tasks)
    assert not any(answer.error for answer in answers), answers
    bulk = client.submit_many("send", zip(range(199 - len(tasks))))
    return [each.key for each in (*answers, *bulk)], round_trip_ms


def samples(running: RunningCluster, directory: Path, count: int, sample_s: int = SAMPLE_S) -> Iterator[Sample]:
    """Run the workload, and yield the mean use of a node. Each task must finish within three samples."""
    client, chance, earlier = running.client, random.Random(1), deque[list[int]]()
    nodes, due = [psutil.Process(node["pid"]) for node in running.nodes], time.monotonic()
    for number in range(count):
        repaired, round_trips_ms = directory / f"repaired{number}", []
        earlier.append([])
        for _ in range(sample_s):
            keys, round_trip_ms = one_second(client, chance, repaired)
            earlier[-1] += keys
            round_trips_ms.append(round_trip_ms)
            due += 1.0
            time.sleep(max(0.0, due - time.monotonic()))
        usage = [_usage(node, directory / one["name"]) for node, one in zip(nodes, running.nodes, strict=True)]
        means = {name: statistics.mean(each[name] for each in usage) for name in usage[0]}
        yield means | {"round_trip_p50_ms": statistics.median(round_trips_ms)}
        repaired.touch()
        client.settle_dead("retry", DeadFilter())
        if len(earlier) > 2:
            deque(client.group(earlier.popleft()).results(timeout_s=SAMPLE_S), 0)


def _usage(node: psutil.Process, data_dir: Path) -> Sample:
    workers_bytes = disk_bytes = 0
    for worker in node.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            workers_bytes += worker.memory_info().rss
    for path in data_dir.rglob("*"):
        with suppress(FileNotFoundError):
            disk_bytes += path.stat().st_size
    return {
        "node_memory_mb": node.memory_info().rss / 1e6,
        "workers_memory_mb": workers_bytes / 1e6,
        "node_cores": node.cpu_percent() / 100,
        "threads": node.num_threads(),
        "file_descriptors": node.num_fds(),
        "ledger_mb": disk_bytes / 1e6,
    }


def draw(series: dict[str, list[float]], path: Path) -> None:
    picture = Figure(figsize=(7, 1.3 * len(series)), layout="constrained")
    for axes, (name, values) in zip(picture.subplots(len(series), sharex=True), series.items(), strict=True):
        axes.plot([(at + 1) * SAMPLE_S / 60 for at in range(len(values))], values, color=OWN_COLOUR)
        axes.set_title(name, loc="left", fontsize=9)
        axes.set_ylim(0, 1.1 * max(values))
    picture.supxlabel("minutes", fontsize=9)
    picture.savefig(path, metadata={"Date": None})


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--minutes", type=int, help="length of the run (default: 60, or 2 with --quick)")
    parser.add_argument("--pictures", type=Path, help="draw soak.svg in this directory")
    options = parser.parse_args()
    if options.pictures and Figure is None:
        parser.error("--pictures needs matplotlib")
    count = max(2, options.minutes or (2 if options.quick else 60)) * 60 // SAMPLE_S
    directory, series = disk_directory(options.directory), dict[str, list[float]]()
    try:
        with (
            bench_broker(options.directory) as kafka,
            running_cluster(directory / "nodes", HANDLERS, kafka, result_ttl_s=RETENTION_S) as running,
        ):
            for sample in samples(running, directory / "nodes", count):
                print(*(f"{name}={value:.4g}" for name, value in sample.items()), file=sys.stderr)
                series = {name: [*series.get(name, ()), value] for name, value in sample.items()}
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures, quarter = {}, count // 4
    for name, values in series.items():
        growth = statistics.median(values[-quarter:]) / statistics.median(values[-2 * quarter : -quarter])
        figures[name] = figure(values[-quarter:], "")
        figures[f"{name}_growth"] = figure([growth], "times", target=GROWTH_MAX, at_most=True)
    print_report("soak", 1, figures, as_json=options.json)
    if options.pictures:
        draw(series, options.pictures / "soak.svg")


if __name__ == "__main__":
    main()
