"""Measure a node that holds many results, idempotency keys, dead tasks, delayed tasks or tenants.

Usage: `python -m bench.busy_day [--json] [--quick] [--scale FACTOR] [--only CASE ...]`
"""

from __future__ import annotations

import shutil
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil

from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import RunningCluster, running_cluster
from bench.results import HANDLERS, TIMEOUT_S
from quorate import Client, DeadFilter, TaskGroup, new_task

STEP = 50_000  # tasks per submit call
SETTLE_S = 3.0  # for the node's counts, which follow once a second
WAITING_S = 60.0  # long enough for the node to hold back every limited tenant, and to review them
WEEK_S = 7 * 86_400


def submit_same(client: Client, handler: str, argument: object, count: int, **options: Any) -> Iterator[TaskGroup]:
    for first in range(0, count, STEP):
        yield client.submit_many(handler, [(argument,)] * min(STEP, count - first), **options)


def submit_each(client: Client, handler: str, option: str, count: int) -> list[int]:
    """Submit tasks that each have another value of this option, and return the keys of those that were accepted."""
    keys: list[int] = []
    for first in range(0, count, STEP):
        numbers = range(first, min(count, first + STEP))
        tasks = [new_task(handler, [number], **{option: f"{number:036}"}) for number in numbers]
        keys += [answer.key for answer in client.submit_tasks(tasks, TIMEOUT_S) if answer.error is None]
    return keys


class BusyDay:
    """Each public method is a case. It takes a number of tasks, and adds to `figures`."""

    def __init__(self, running: RunningCluster, directory: Path) -> None:
        self._cluster, self._client, [self._node] = running.cluster, running.client, running.nodes
        self._repaired = directory / "repaired"
        self.figures: dict[str, float] = {}

    def results(self, count: int) -> None:
        first = self._client.submit("send", 0).key
        self._restart("restart_empty_s", first)
        with self._timed("run_s"), self._memory("bytes_each", count):
            for group in self._submit("send", count):
                group.wait(TIMEOUT_S)
        self._restart("restart_s", first)

    def unique(self, count: int) -> None:
        first = self._client.submit("send", 0).key
        self._restart("restart_empty_s", first)
        with self._timed("submit_s"), self._memory("bytes_each", count):
            self._submit_each(count, "unique")
        self._restart("restart_s", first)

    def dead(self, count: int) -> None:
        with self._timed("fail_s"):
            for group in self._submit("broken", count):
                group.wait(TIMEOUT_S)
        with self._timed("newest_50_s"):
            deque(self._client.dead(DeadFilter(), newest=50), 0)
        self._repaired.touch()
        with self._timed("retry_s"):
            self._client.settle_dead("retry", DeadFilter())

    def delayed(self, count: int) -> None:
        handles = [group[0] for group in self._submit("nothing", count, delay_s=WEEK_S)]
        time.sleep(SETTLE_S)
        with self._timed("status_s"):
            assert handles[-1].status().due_ms, "the lookup did not finish"

    def tenants(self, count: int) -> None:
        self._client.pause("handler:nothing")
        with self._memory("bytes_each", count):
            keys = self._submit_each(count, "tenant")
            time.sleep(SETTLE_S)
        self._client.resume("handler:nothing")
        with self._timed("run_s"):
            self._client.group(keys).wait(TIMEOUT_S)

    def limited(self, count: int) -> None:
        """Let each tenant use up its hourly limit, and then submit one more task for each."""
        with self._memory("bytes_each", count):
            with self._timed("run_s"):
                self._client.group(self._submit_each(count, "tenant", "hourly")).wait(TIMEOUT_S)
            self._submit_each(count, "tenant", "hourly")
            self._probe("other_round_trip_max_s", WAITING_S)

    def purge(self, count: int) -> None:
        self._client.pause("handler:nothing")
        groups = list(self._submit("nothing", count))
        time.sleep(SETTLE_S)
        with self._timed("all_marked_s"):
            with self._timed("new_task_s"):
                self._client.purge("handler:nothing")
                self._client.resume("handler:nothing")
                self._client.submit("nothing", 0).result(TIMEOUT_S)
            for group in groups:
                group.wait(TIMEOUT_S)

    def retries(self, count: int) -> None:
        self._client.submit("send", 0).result(TIMEOUT_S)
        deque(self._submit("outage", count), 0)
        time.sleep(SETTLE_S)
        for number in range(20):
            with self._timed("other_round_trip_max_s"):
                self._client.submit("send", number).result(TIMEOUT_S)

    def _probe(self, name: str, seconds: float) -> None:
        """Time the round trips of an unrelated task for this long."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            with self._timed(name):
                self._client.submit("send", 0).result(TIMEOUT_S)

    def _submit(self, handler: str, count: int, **options: Any) -> Iterator[TaskGroup]:
        argument = str(self._repaired) if handler in ("broken", "outage") else 1
        return submit_same(self._client, handler, argument, count, **options)

    def _submit_each(self, count: int, option: str, handler: str = "nothing") -> list[int]:
        keys = submit_each(self._client, handler, option, count)
        self.figures["refused"] = count - len(keys)
        return keys

    def _restart(self, name: str, old_key: int) -> None:
        """Time the start of the node, until it has returned a new result and an old one."""
        self._cluster.down()
        with self._timed(name):
            [self._node] = self._cluster.up()["nodes"]
            with Client(self._node["api"]) as client:
                client.submit("send", 1).result(TIMEOUT_S)
                client.result(old_key, TIMEOUT_S)

    @contextmanager
    def _timed(self, name: str) -> Iterator[None]:
        started = time.perf_counter()
        yield
        self.figures[name] = max(time.perf_counter() - started, self.figures.get(name, 0.0))

    @contextmanager
    def _memory(self, name: str, count: int) -> Iterator[None]:
        node = psutil.Process(self._node["pid"])
        before = node.memory_info().rss
        yield
        self.figures[name] = (node.memory_info().rss - before) / count


CASES: dict[str, tuple[Callable[[BusyDay, int], None], int]] = {
    "results": (BusyDay.results, 1_000_000),
    "unique": (BusyDay.unique, 1_000_000),
    "dead": (BusyDay.dead, 100_000),
    "delayed": (BusyDay.delayed, 2_000_000),
    "tenants": (BusyDay.tenants, 1_000_000),
    "limited": (BusyDay.limited, 100_000),
    "purge": (BusyDay.purge, 1_000_000),
    "retries": (BusyDay.retries, 100_000),
}


def fill(client: Client, scale: float) -> None:
    """Store the results, idempotency keys, dead tasks and delayed tasks of their cases in one cluster."""
    counts = {name: round(scale * count) for name, (_, count) in CASES.items()}
    for handler, argument, case in (("send", 1, "results"), ("broken", "never repaired", "dead")):
        for group in submit_same(client, handler, argument, counts[case]):
            group.wait(TIMEOUT_S)
    client.group(submit_each(client, "nothing", "unique", counts["unique"])).wait(TIMEOUT_S)
    deque(submit_same(client, "nothing", 1, counts["delayed"], delay_s=WEEK_S), 0)


def measure(name: str, scale: float, kafka: str, directory: Path) -> dict[str, float]:
    case, count = CASES[name]
    with running_cluster(directory, HANDLERS, kafka, nodes=1) as running:
        day = BusyDay(running, directory)
        case(day, round(scale * count))
    return {f"{name}_{field}": value for field, value in day.figures.items()}


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--scale", type=float, help="multiply the numbers of tasks (default: 1, or 0.1 with --quick)")
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES), help="run only these cases")
    options = parser.parse_args()
    directory, values = disk_directory(options.directory), {}
    try:
        with bench_broker(options.directory) as kafka:
            for name in options.only:
                values |= measure(name, options.scale or (0.1 if options.quick else 1.0), kafka, directory / name)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures = {name: figure([value], "s" if name.endswith("_s") else "") for name, value in values.items()}
    print_report("busy_day", 1, figures, as_json=options.json)


if __name__ == "__main__":
    main()
