"""The client of the comparisons with Celery, which treats every system alike.

Usage: `python -m bench.workloads.comparison_client LOAD ARGUMENTS`, where `ARGUMENTS` is a JSON array

It prints the load's result as JSON. It uses Celery if $BENCH_CELERY is set, and otherwise the nodes in $QUORATE_API.
"""

from __future__ import annotations

import json
import multiprocessing
import os
import statistics
import sys
import time
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

from bench.harness.open_loop import open_loop
from bench.harness.task_events import await_events
from bench.peers.steady_submitter import THREADS, submit_steadily
from quorate import Client

WITHIN_S = 180.0


@cache
def client() -> Client:
    return Client()


def submit(task: str, *arguments: object) -> Callable[[], object]:
    """Submit one task, and return a function that waits for its result."""
    if "BENCH_CELERY" not in os.environ:
        return partial(client().submit(task, *arguments).result, WITHIN_S)
    from bench.peers.celery_comparison import tasks  # it needs that variable

    return partial(tasks[task].delay(*arguments).get, WITHIN_S)


def steadily(rate: float, seconds: float, file: str) -> None:
    submit("answer", 0, file)()  # connects before the threads start
    submit_steadily(partial(submit, "steady_task"), rate, seconds)


def round_trip_ms(count: int, file: str) -> float:
    """Return the median time from submit to result of `count` tasks, after as many that warm up."""
    times_s = []
    for number in range(2 * count):
        started_s = time.perf_counter()
        submit("answer", number, file)()
        times_s.append(time.perf_counter() - started_s)
    return 1000 * statistics.median(times_s[count:])


def one_by_one_per_s(count: int, file: str) -> float:
    """Return the rate of single submits from one thread, until all have run and the last to run has its result."""
    submit("answer", 0, f"{file}.first")()
    started_s = time.perf_counter()
    results = [submit("answer", number, file) for number in range(count)]
    results[await_events(Path(file), count, WITHIN_S)[-1].number]()
    return count / (time.perf_counter() - started_s)


def many_clients_per_s(clients: int, each: int, file: str) -> float:
    """Return the rate of single submits from this many processes, until all their tasks have run."""
    forking = multiprocessing.get_context("fork")  # this process has no connection yet
    connected = forking.Barrier(clients + 1, timeout=WITHIN_S)

    def submit_all() -> None:
        submit("answer", 0, f"{file}.first")()
        connected.wait()
        numbered("answer", each, file)

    processes = [forking.Process(target=submit_all, daemon=True) for _ in range(clients)]
    for process in processes:
        process.start()
    connected.wait()
    started_s = time.perf_counter()
    await_events(Path(file), clients * each, WITHIN_S)
    return clients * each / (time.perf_counter() - started_s)


def submit_many_per_s(count: int, file: str) -> float:
    submit("answer", 0, file)()
    started_s = time.perf_counter()
    client().submit_many("answer", [(number, file) for number in range(count)]).wait(WITHIN_S)
    return count / (time.perf_counter() - started_s)


def numbered(task: str, count: int, file: str) -> None:
    for number in range(count):
        submit(task, number, file)


def short_beside_long(long_tasks: int, per_s: float, seconds: float, short_s: float, file: str) -> int:
    """Submit a backlog of long tasks and then short ones at a steady rate. Return the number of short tasks."""
    numbered("sleep_long", long_tasks, file)
    load = open_loop(
        lambda _: submit("occupy", time.monotonic_ns(), file, short_s), per_s=per_s, seconds=seconds, threads=THREADS
    )
    if load.failed:
        raise RuntimeError(f"{load.failed} of {load.count} short tasks could not be submitted: {load.why}")
    return load.count


LOADS: tuple[Callable[..., object], ...] = (
    steadily,
    round_trip_ms,
    one_by_one_per_s,
    many_clients_per_s,
    submit_many_per_s,
    numbered,
    short_beside_long,
)

if __name__ == "__main__":
    [chosen] = [each for each in LOADS if each.__name__ == sys.argv[1]]
    print(json.dumps(chosen(*json.loads(sys.argv[2]))))
