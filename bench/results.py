"""Measure tasks that return a small result, from the submit until the caller has that result.

Usage: `python -m bench.results [--json] [--quick] [--tasks N] [--no-peers]`
"""

from __future__ import annotations

import shutil
import statistics
import sys
import time
from collections import defaultdict
from pathlib import Path

from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from bench.peers.environments import PeerMissing
from bench.peers.python_peers import RESULT_PEERS, result_figures
from quorate import Client

HANDLERS = ("bench.handlers.result_handlers",)
WARM_UP, ROUND_TRIPS, ORDERED_TASKS = 1000, 400, 500
SINGLE_SUBMITS = 5000
READ_S_MAX = 15.0
TIMEOUT_S = 3600.0


def round_trip_ms(client: Client) -> float:
    times_s = []
    for number in range(WARM_UP + ROUND_TRIPS):
        started = time.perf_counter()
        client.submit("send", number).result(TIMEOUT_S)
        times_s.append(time.perf_counter() - started)
    return 1000 * statistics.median(times_s[WARM_UP:])


def ordered_per_s(client: Client) -> float:
    started = time.perf_counter()
    client.options(order_key="one").submit_many("send", zip(range(ORDERED_TASKS))).wait(TIMEOUT_S)
    return ORDERED_TASKS / (time.perf_counter() - started)


def one_by_one_per_s(client: Client) -> float:
    """Submit with one call per task from one thread, as `bench.peers.result_caller` does, and wait for all tasks."""
    started = time.perf_counter()
    handles = [client.submit("send", number) for number in range(SINGLE_SUBMITS)]
    client.wait([handle.key for handle in handles], TIMEOUT_S)
    return SINGLE_SUBMITS / (time.perf_counter() - started)


def bulk_rates(client: Client, tasks: int) -> dict[str, float]:
    started = time.perf_counter()
    group = client.submit_many("send", zip(range(tasks)))
    group.wait(TIMEOUT_S)
    finished, read = time.perf_counter(), 0
    for _ in group.results(timeout_s=TIMEOUT_S):
        read += 1
        if time.perf_counter() > finished + READ_S_MAX:
            break
    return {"bulk_tasks_per_s": tasks / (finished - started), "read_per_s": read / (time.perf_counter() - finished)}


def measure(kafka: str, directory: Path, tasks: int) -> dict[str, float]:
    with running_cluster(directory / "one", HANDLERS, kafka, nodes=1) as one:
        found = {"round_trip_p50_ms": round_trip_ms(one.client), "one_by_one_per_s": one_by_one_per_s(one.client)}
        found |= bulk_rates(one.client, tasks)
    with running_cluster(directory / "three", HANDLERS, kafka) as three:
        found["round_trip_p50_ms_3_nodes"] = round_trip_ms(three.client)
        found["ordered_per_s_3_nodes"] = ordered_per_s(three.client)
    return found


def measure_peers() -> dict[str, float]:
    found: dict[str, float] = {}
    for name, peer in RESULT_PEERS.items():
        try:
            found |= {f"{name}_{field}": value for field, value in result_figures(peer).items()}
        except PeerMissing as error:
            print(f"{name} was not measured: {error}", file=sys.stderr)
    return found


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--tasks", type=int, default=200_000, help="number of tasks in the bulk submit")
    parser.add_argument("--no-peers", action="store_true", help="do not measure Celery and Dramatiq")
    options = parser.parse_args()
    rounds, directory, values = 1 if options.quick else 3, disk_directory(options.directory), defaultdict(list)
    try:
        with bench_broker(options.directory) as kafka:
            for number in range(rounds):
                own = measure(kafka, directory / str(number), options.tasks)
                for name, value in (own if options.no_peers else own | measure_peers()).items():
                    values[name].append(value)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures = {name: figure(runs, "ms" if "_ms" in name else "1/s") for name, runs in values.items()}
    print_report("results", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
