"""Measure the throughput of no-op tasks.

Usage: `python -m bench.noop [--json] [--quick]`

Each round measures:

- One Quorate node that runs a backlog of queued tasks.
- The *ceiling*: a minimal Kafka consumer loop, which is the upper bound for any Python node (`bench.ceiling`).
- Three nodes that share the same cores.
- The *executor* alone, without Kafka or Raft. It is the part of a node that runs tasks in worker processes.
- `concurrent.futures.ProcessPoolExecutor`, for comparison with the executor.
- The *peers*: other Python task queues, each running a backlog.
"""

from __future__ import annotations

import shutil
import statistics
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.ceiling import ceiling_tasks_per_s
from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.peers.python_peers import PEERS, noop_tasks_per_s
from bench.workloads.drain import Backlog, DrainResult, drain
from bench.workloads.standalone import standalone_executor
from quorate.executor import Lane, Source

WORKERS = 2
NOOP = Source(name="noop", parts=("bench.handlers.noop_handlers",))
POOL_TASKS = 4_000
WARM_TASKS = 2_000


def _nothing() -> None:
    return None


def executor_tasks_per_s(count: int) -> float:
    """Measure a warmed-up executor with `WORKERS` worker processes."""
    # The executor adds one worker, reserved for short tasks, to the number that is requested.
    with standalone_executor(Lane.CPU_SHORT, NOOP, workers=WORKERS - 1) as started:
        started.tasks_per_s(WARM_TASKS)
        return started.tasks_per_s(count)


def pool_tasks_per_s(count: int) -> float:
    """Measure a warmed-up `ProcessPoolExecutor`."""
    with ProcessPoolExecutor(WORKERS) as pool:
        pool.submit(_nothing).result()
        started = time.perf_counter()
        for future in [pool.submit(_nothing) for _ in range(count)]:
            future.result()
        return count / (time.perf_counter() - started)


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """The number of rounds in a run, and the number of tasks in each measurement.

    The ceiling needs the most tasks. With a small backlog, it would only read records that were already prefetched.
    """

    rounds: int
    tasks: int
    tasks_3_nodes: int
    ceiling_tasks: int
    executor_tasks: int


# A full run takes five minutes.
FULL = Size(rounds=3, tasks=400_000, tasks_3_nodes=300_000, ceiling_tasks=600_000, executor_tasks=300_000)
QUICK = Size(rounds=1, tasks=200_000, tasks_3_nodes=150_000, ceiling_tasks=300_000, executor_tasks=100_000)


@dataclass(frozen=True, slots=True, kw_only=True)
class Round:
    """The results of one round. `peers` has each other system's rate, or the reason why it was not measured.

    `ceiling`, `executor` and `pool` are in tasks per second.
    """

    one_node: DrainResult
    three_nodes: DrainResult
    ceiling: float
    executor: float
    pool: float
    peers: Mapping[str, float | str]


def measure(kafka: str, directory: Path, size: Size, *, quick: bool) -> Round:
    return Round(
        one_node=drain(kafka, directory / "one", Backlog(nodes=1, workers=WORKERS, tasks=size.tasks)),
        ceiling=ceiling_tasks_per_s(kafka, size.ceiling_tasks),
        three_nodes=drain(kafka, directory / "three", Backlog(nodes=3, workers=1, tasks=size.tasks_3_nodes)),
        executor=executor_tasks_per_s(size.executor_tasks),
        pool=pool_tasks_per_s(POOL_TASKS),
        peers={name: noop_tasks_per_s(name, quick=quick) for name in PEERS},
    )


def figures_of(rounds: Sequence[Round]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return Quorate's figures and the peers'. Ratios are taken within a round, so that noise affects both sides."""
    rates = {name: [rate for result in rounds if isinstance(rate := result.peers[name], float)] for name in PEERS}
    skip_reason = {
        name: next((str(result.peers[name]) for result in rounds if isinstance(result.peers[name], str)), "")
        for name in PEERS
    }
    best = max(rates, key=lambda name: statistics.median(rates[name] or [0.0]))
    celery = "celery_acks_late"
    # The arguments of `figure` are one value per round, the unit, and optionally the target to reach.
    # "Tuned" means that the ceiling prefetches as a node does, instead of using the Kafka client's defaults.
    figures = {
        "tasks_per_s": figure([result.one_node.tasks_per_s for result in rounds], "1/s", 80_000),
        "ratio_to_ceiling_tuned": figure([result.one_node.tasks_per_s / result.ceiling for result in rounds], "", 0.4),
        "ratio_to_ceiling_tuned_3_nodes": figure(
            [result.three_nodes.tasks_per_s / result.ceiling for result in rounds], "", 0.4
        ),
        "tasks_per_s_3_nodes": figure([result.three_nodes.tasks_per_s for result in rounds], "1/s", 50_000),
        "ratio_to_best_python_peer": _ratio(rounds, best, target=30, skip_reason=skip_reason[best]),
        "ratio_to_celery_acks_late": _ratio(rounds, celery, target=100, skip_reason=skip_reason[celery]),
        "executor_tasks_per_s": figure([result.executor for result in rounds], "1/s", 400_000),
        "ratio_to_process_pool": figure([result.executor / result.pool for result in rounds], "", 50),
        "cpu_us_per_task": figure([result.one_node.cpu_us_per_task for result in rounds], "us", 20, at_most=True),
        "cpu_us_per_task_3_nodes": figure([result.three_nodes.cpu_us_per_task for result in rounds], "us"),
        "ceiling_tuned_tasks_per_s": figure([result.ceiling for result in rounds], "1/s"),
    }
    peers = {name: {"tasks_per_s": figure(rates[name], "1/s", skip_reason=skip_reason[name])} for name in PEERS}
    return figures, peers | {"process_pool": {"tasks_per_s": figure([result.pool for result in rounds], "1/s")}}


def _ratio(rounds: Sequence[Round], peer: str, target: float, skip_reason: str) -> dict[str, Any]:
    """Return the figure for one node's throughput divided by that of `peer`."""
    pairs = [(result.one_node.tasks_per_s, result.peers[peer]) for result in rounds]
    return figure(
        [quorate_rate / rate for quorate_rate, rate in pairs if isinstance(rate, float)],
        "",
        target,
        skip_reason=skip_reason,
    )


def main() -> None:
    options = bench_options(__doc__).parse_args()
    size = QUICK if options.quick else FULL
    directory = disk_directory(options.directory)
    try:
        rounds = []
        for number in range(size.rounds):
            # Each round gets a new broker, because a broker slows down with every topic that it keeps.
            with bench_broker(options.directory) as kafka:
                rounds.append(measure(kafka, directory / str(number), size, quick=options.quick))
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report("noop", size.rounds, *figures_of(rounds), as_json=options.json)


if __name__ == "__main__":
    main()
