"""Measure tasks that run after others, on three nodes with one worker each.

Usage: `python -m bench.dependencies [--json] [--quick]`

All tasks are no-ops. A chain is compared with as many tasks of one order key. Then many tasks wait, each for its own
three keys, and a backlog without dependencies is drained before and while they do. The memory is how much the resident
size of the three nodes grows per waiting task, including their body caches of 8 MB. Finally, one task waits for all
tasks of a backlog of a million, or of 100,000 with `--quick`.
"""

from __future__ import annotations

import shutil
import time
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from bench.harness.backlog import HANDLER, bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from bench.order_keys import CALL_TASKS, ONE_KEY_TASKS, SETTINGS, TIMEOUT_S, drain_per_s, resident_bytes, submit
from bench.workloads.drain import HANDLERS
from quorate import Client, new_task
from quorate.cluster.client.submitting.submit_errors import accepted

WAITING_TASKS, PLAIN_TASKS = 100_000, 50_000
FAN_IN_TASKS = 1_000_000
PAUSED = f"handler:{HANDLER}"
UNITS = {"bytes_per_waiting_task": "B", "fan_in_delay_ms": "ms"}


def submit_after(client: Client, dependencies: Iterable[tuple[int, Iterable[int]]]) -> None:
    """Submit one task for each pair of a key, or 0, and the keys that it waits for."""
    tasks = [replace(new_task(HANDLER, (), after=after), key=key) for key, after in dependencies]
    for first in range(0, len(tasks), CALL_TASKS):
        accepted(client.submit_tasks(tasks[first : first + CALL_TASKS], TIMEOUT_S))


def plain_per_s(client: Client) -> float:
    client.pause(PAUSED)
    return drain_per_s(client, list(client.submit_many(HANDLER, [()] * PLAIN_TASKS).keys))


def fan_in_delay_ms(client: Client, count: int) -> float:
    """Return the time from the end of the last of many tasks until the end of the task that waits for all."""
    [last], parts = client.reserve(1), client.submit_many(HANDLER, [()] * (count - 1))
    final = client.options(after=[parts, last]).submit(HANDLER)
    parts.wait(TIMEOUT_S)
    client.options(key=last).submit(HANDLER).wait(TIMEOUT_S)
    started = time.perf_counter()
    final.result(TIMEOUT_S)
    return 1000 * (time.perf_counter() - started)


def measure(kafka: str, directory: Path, fan_in: int) -> dict[str, float]:
    with running_cluster(directory, HANDLERS, kafka, workers=1, environment=SETTINGS) as nodes:
        client, found = nodes.client, dict[str, float]()
        plain_per_s(client)  # warms up
        client.pause(PAUSED)
        found["tasks_per_s_one_order_key"] = drain_per_s(client, submit(client, ["one"] * ONE_KEY_TASKS))
        client.pause(PAUSED)
        links = client.reserve(ONE_KEY_TASKS)
        submit_after(client, ((key, links[max(0, at - 1) : at]) for at, key in enumerate(links)))
        found["tasks_per_s_chain"] = drain_per_s(client, links)
        found["tasks_per_s_plain"] = plain_per_s(client)
        before, keys = resident_bytes(nodes), client.reserve(3 * WAITING_TASKS)
        submit_after(client, ((0, keys[at : at + 3]) for at in range(0, len(keys), 3)))
        while sum(queue.waiting for queue in client.queues().queues) < WAITING_TASKS:
            time.sleep(0.5)
        found["bytes_per_waiting_task"] = (resident_bytes(nodes) - before) * len(nodes.nodes) / WAITING_TASKS
        found["tasks_per_s_plain_beside_waiting"] = plain_per_s(client)
        return found | {"fan_in_delay_ms": fan_in_delay_ms(client, fan_in)}


def main() -> None:
    options = bench_options(__doc__).parse_args()
    rounds, directory, values = 1 if options.quick else 3, disk_directory(options.directory), defaultdict(list)
    try:
        with bench_broker(options.directory) as kafka:
            for number in range(rounds):
                for name, value in measure(
                    kafka, directory / str(number), FAN_IN_TASKS // (10 if options.quick else 1)
                ).items():
                    values[name].append(value)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures = {name: figure(runs, UNITS.get(name, "1/s")) for name, runs in values.items()}
    print_report("dependencies", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
