"""Measure how well work is shared between nodes.

Usage: `python -m bench.balance [--json] [--quick] [--nodes 12] [--no-peers]`

The first workload is a batch of equal tasks on nodes with 1, 1 and 8 workers. In the second, each node has one worker,
and long tasks occupy all but two of the nodes. Short tasks of the same handler, called *probes*, then arrive. The tasks
sleep, so the result does not depend on the number of cores. For comparison, Celery runs both workloads with one
`celery worker` instance in place of each node.
"""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from typing import Any

from bench.harness.backlog import disk_and_broker
from bench.harness.callers import percentile
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import running_cluster
from bench.latency import Values
from bench.peers.environments import PeerMissing, Redis, environment, redis_server
from bench.peers.python_peers import PEERS, ROOT, running_worker
from bench.workloads.task_starts import first_starts, started_waits

HANDLERS = ("bench.handlers.balance_handlers",)
CELERY = "bench.peers.celery_balance"
UNEQUAL_WORKERS = (1, 1, 8)
VOTERS = 3  # nodes that vote in Raft; the task topic then has six partitions, whatever the number of nodes
IDLE_NODES = 2
PROBES_PER_S, PROBE_S = 10, 0.01  # the rate and the duration of the short tasks
BLOCKED_S = 120.0  # a task that occupies a worker ends after this long, even if it is never released
SETTLE_S = 1.0

# Takes one tuple per task: the submit time in ns, the file that records the start, the seconds to sleep, and a file
# whose creation ends the sleep early.
Submit = Callable[[Sequence[tuple[int, str, float, str]]], object]
System = Callable[[Path, Sequence[int]], AbstractContextManager[Submit]]  # takes the number of workers of each node


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The size of a run: the batch has `tasks_per_worker` tasks of `task_s`, and short tasks arrive for `probing_s`."""

    runs: int
    nodes: int = 3
    tasks_per_worker: int = 15
    task_s: float = 1.0
    probing_s: float = 5.0


FULL, QUICK = Plan(runs=3), Plan(runs=1)


@contextmanager
def quorate(kafka: str, directory: Path, workers: Sequence[int]) -> Iterator[Submit]:
    """Run one node per element of `workers`."""
    with running_cluster(
        directory / "cluster", HANDLERS, kafka, nodes=len(workers), voters=VOTERS, workers_by_node=workers
    ) as running:
        yield partial(running.client.submit_many, "occupy")


@contextmanager
def celery(directory: Path, workers: Sequence[int]) -> Iterator[Submit]:
    """Run one `celery worker` instance per element of `workers`. Raises `PeerMissing`."""
    redis_server()
    programs = environment("celery_acks_late", PEERS["celery_acks_late"].requirements)
    with ExitStack() as stack:
        environ = os.environ | {"BENCH_BROKER": stack.enter_context(Redis(directory)), "PYTHONPATH": str(ROOT)}
        for number, count in enumerate(workers):
            arguments = f"-A {CELERY} worker -c {count} -n node{number} -l WARNING".split()
            stack.enter_context(
                running_worker([str(programs / "celery"), *arguments], environ, directory / "worker.log")
            )
        submitter = stack.enter_context(
            subprocess.Popen([programs / "python", "-m", CELERY], stdin=subprocess.PIPE, text=True, env=environ)
        )
        stack.callback(submitter.kill)
        yield lambda tasks: print(*map(json.dumps, tasks), sep="\n", file=submitter.stdin, flush=True)


def submit_batch(submit: Submit, file: Path, tasks: int, seconds: float, release: str = "") -> None:
    """Submit equal tasks. Each gets its own submit time, because that identifies it in `file`."""
    now_ns = time.monotonic_ns()
    submit([(now_ns + number, str(file), seconds, release) for number in range(tasks)])


@contextmanager
def occupied(submit: Submit, file: Path, workers: int) -> Iterator[None]:
    """Keep this many workers busy, and wait a little before and after."""
    release = file.with_suffix(".release")
    submit_batch(submit, file, workers, BLOCKED_S, str(release))
    try:
        first_starts(file, workers)
        time.sleep(SETTLE_S)
        yield
    finally:
        release.touch()
    time.sleep(SETTLE_S)


@contextmanager
def warmed_up(system: System, directory: Path, workers: Sequence[int]) -> Iterator[Submit]:
    """Start the system, and wait until each of its workers has run a task."""
    directory.mkdir(parents=True)
    with system(directory, workers) as submit:
        with occupied(submit, directory / "warm", sum(workers)):
            pass
        yield submit


def measure_batch(system: System, directory: Path, plan: Plan, values: Values) -> None:
    """Time the first workload, and compare it with the ideal: one queue that keeps every worker busy."""
    workers, file = list(islice(cycle(UNEQUAL_WORKERS), plan.nodes)), directory / "starts"
    tasks = plan.tasks_per_worker * sum(workers)
    with warmed_up(system, directory, workers) as submit:
        began = time.monotonic()
        submit_batch(submit, file, tasks, plan.task_s)
        total_s = max(first_starts(file, tasks, BLOCKED_S).values()) + plan.task_s - began
    values["total_s"].append(total_s)
    shared_queue_s = plan.tasks_per_worker * plan.task_s
    values["total_to_shared_queue"].append(total_s / shared_queue_s)


def measure_waits(system: System, directory: Path, plan: Plan, values: Values) -> None:
    """Measure the second workload: how long short tasks wait while only two nodes have a free worker."""
    file = directory / "starts"
    with (
        warmed_up(system, directory, [1] * plan.nodes) as submit,
        occupied(submit, directory / "long", plan.nodes - IDLE_NODES),
    ):
        sent = open_loop(
            lambda _due: submit_batch(submit, file, 1, PROBE_S), per_s=PROBES_PER_S, seconds=plan.probing_s, threads=1
        )
        if sent.failed:
            raise RuntimeError(f"{sent.failed} of {sent.count} submits failed: {sent.why}")
        waits_s = started_waits(file, sent.count)
    values["wait_p50_ms"].append(percentile(waits_s, 50) * 1000)
    values["longest_wait_ms"].append(waits_s[-1] * 1000)


def figures_of(values: Values, skip_reason: str, *, has_targets: bool) -> dict[str, Any]:
    """Return the figures of one system. `skip_reason` explains those that were not measured."""
    rows = {  # unit and target of each figure
        "total_s": ("s", None),
        "total_to_shared_queue": ("", 1.1),
        "wait_p50_ms": ("ms", None),
        "longest_wait_ms": ("ms", 50.0),
    }
    return {
        name: figure(values[name], unit, target if has_targets else None, at_most=True, skip_reason=skip_reason)
        for name, (unit, target) in rows.items()
    }


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--nodes", type=int, choices=(3, 6, 12), default=3, help="number of nodes, of which three vote")
    parser.add_argument("--no-peers", action="store_true", help="do not measure Celery")
    options = parser.parse_args()
    plan = replace(QUICK if options.quick else FULL, nodes=options.nodes)
    quorate_values, celery_values = Values(list), Values(list)
    celery_skip_reason = "--no-peers was given" if options.no_peers else ""
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for run in range(0 if skip_reason else plan.runs):
            for measure in (measure_batch, measure_waits):
                where = directory / f"{measure.__name__}-{run}"
                measure(partial(quorate, kafka), where / "quorate", plan, quorate_values)
                try:
                    if not celery_skip_reason:
                        measure(celery, where / "celery", plan, celery_values)
                except PeerMissing as error:
                    celery_skip_reason = str(error)
    peers = {"celery": figures_of(celery_values, skip_reason or celery_skip_reason, has_targets=False)}
    print_report(
        "balance", plan.runs, figures_of(quorate_values, skip_reason, has_targets=True), peers, as_json=options.json
    )


if __name__ == "__main__":
    main()
