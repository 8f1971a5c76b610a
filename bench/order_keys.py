"""Measure tasks with order keys, on three nodes with one worker each.

Usage: `python -m bench.order_keys [--json] [--quick] [--keys N]`

The handler is paused while the tasks are submitted, and the clock runs from its resumption until all have finished. This
is done with one order key for all tasks, and with a different order key for each. The memory is how much the resident
size of a node grows during the second submit, including its body cache of 8 MB.

Tasks that share an order key run one at a time, in submit order. An order key is unrelated to a task's *key*, which is
its integer ID. The body cache holds the records of waiting tasks.
"""

from __future__ import annotations

import shutil
import time
from collections import defaultdict
from dataclasses import replace
from pathlib import Path

import psutil

from bench.harness.backlog import HANDLER, bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import RunningCluster, running_cluster
from bench.workloads.drain import HANDLERS
from quorate import Client, new_task
from quorate.cluster.client.submitting.submit_errors import accepted

ONE_KEY_TASKS = 1000  # tasks that share one order key
CALL_TASKS = 10_000  # tasks per submit call
TIMEOUT_S = 1800.0
SETTINGS = {"QUORATE_CACHE_MB": "8", "QUORATE_MAX_BACKLOG_S": "1000000"}
UNITS = {"bytes_per_key": "B"}


def submit(client: Client, order_keys: list[str]) -> list[int]:
    """Submit one no-op task per element of `order_keys`, and return the task keys."""
    task, keys = new_task(HANDLER, ()), list[int]()
    for first in range(0, len(order_keys), CALL_TASKS):
        tasks = [replace(task, order_key=order_key) for order_key in order_keys[first : first + CALL_TASKS]]
        keys += (answer.key for answer in accepted(client.submit_tasks(tasks, TIMEOUT_S)))
    return keys


def drain_per_s(client: Client, keys: list[int]) -> float:
    """Resume the handler, wait for these tasks, and return the tasks per second."""
    started = time.perf_counter()
    client.resume(f"handler:{HANDLER}")
    done = client.group(keys).wait(TIMEOUT_S).done
    if done != len(keys):
        raise RuntimeError(f"only {done} of {len(keys)} tasks succeeded")
    return done / (time.perf_counter() - started)


def resident_bytes(nodes: RunningCluster) -> float:
    """Return the mean resident size of a node."""
    return sum(psutil.Process(node["pid"]).memory_info().rss for node in nodes.nodes) / len(nodes.nodes)


def measure(kafka: str, directory: Path, count: int) -> dict[str, float]:
    with running_cluster(directory, HANDLERS, kafka, workers=1, environment=SETTINGS) as nodes:
        client = nodes.client
        client.pause(f"handler:{HANDLER}")
        one_key = drain_per_s(client, submit(client, ["one"] * ONE_KEY_TASKS))
        client.pause(f"handler:{HANDLER}")
        before, started = resident_bytes(nodes), time.perf_counter()
        keys = submit(client, [f"account:{number}" for number in range(count)])
        return {
            "tasks_per_s_one_key": one_key,
            "submits_per_s_many_keys": count / (time.perf_counter() - started),
            "bytes_per_key": (resident_bytes(nodes) - before) / count,
            "tasks_per_s_many_keys": drain_per_s(client, keys),
        }


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--keys", type=int, help="number of different order keys (default: a million, or 100,000)")
    options = parser.parse_args()
    rounds, count = (1, 100_000) if options.quick else (3, 1_000_000)
    directory, values = disk_directory(options.directory), defaultdict(list)
    try:
        with bench_broker(options.directory) as kafka:
            for number in range(rounds):
                for name, value in measure(kafka, directory / str(number), options.keys or count).items():
                    values[name].append(value)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures = {name: figure(runs, UNITS.get(name, "1/s")) for name, runs in values.items()}
    print_report("order_keys", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
