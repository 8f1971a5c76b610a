"""Measure one Celery task with Redis as its broker, and with Quorate under Celery's worker and `--celery-app`.

Usage: `python -m bench.celery_app [--json] [--quick]`

The task is that of `bench.steady`, at 50 per second, and Redis stores its results in all cases. The cost is the CPU
time of everything but the client.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from bench.ordinary import DRAIN_WITHIN_S, PEER_WORKERS, Figures
from bench.peers.environments import Redis
from bench.peers.python_peers import ROOT, running_worker
from bench.steady import at_rate
from quorate.cluster.local.dev_broker import DevBroker


class System(NamedTuple):
    """Without nodes, Redis is the broker. Without Celery's workers, the nodes have `--celery-app`."""

    nodes: int
    has_celery_workers: bool


APP, RATE, PUBLISHES = "bench.peers.celery_ordinary", 50, 300
SYSTEMS = {
    "celery": System(0, True),
    "celery_worker": System(3, True),
    "one_node": System(1, False),
    "three_nodes": System(3, False),
}
ACKS = {"default": "", "acks_late": "1"}
FIELDS = ("cpu_ms", "start_p50_ms", "start_p99_ms", "publish_ms")
PUBLISH = f"""
import time, timeit, {APP} as app
app.submit_steady(time.time(), 0).get(60)
print(timeit.timeit(lambda: app.submit_steady(time.time(), 0), number={PUBLISHES}) * 1000 / {PUBLISHES})
"""


@contextmanager
def workers(system: System, directory: Path, variables: Mapping[str, str]) -> Iterator[str]:
    """Run the system's nodes with their broker, and Celery's workers. Yield the broker URL."""
    with ExitStack() as stack:
        url = variables["BENCH_BROKER"]
        if system.nodes:
            stack.callback((broker := DevBroker(directory / "broker")).stop)
            cluster = running_cluster(
                directory / "nodes",
                (),
                broker.start(),
                nodes=system.nodes,
                celery_app="" if system.has_celery_workers else APP,
                environment={**variables, "CELERY_BROKER_URL": "quorate://"},
            )
            url = "quorate://" + ",".join(node["api"] for node in stack.enter_context(cluster).nodes)
        for number in range(3 * system.has_celery_workers):
            command = [sys.executable, "-m", *PEER_WORKERS["celery"].format(number=number).split()]
            environ = {**os.environ, **variables, "CELERY_BROKER_URL": url}
            stack.enter_context(running_worker(command, environ, directory / "log"))
        yield url


def measure(system: System, acks_late: str, directory: Path) -> Figures:
    (counts := directory / "counts").mkdir(parents=True)
    with Redis(directory) as redis:
        variables = {"BENCH_BROKER": redis, "BENCH_COUNTS": str(counts), "BENCH_ACKS_LATE": acks_late}
        with workers(system, directory, variables | {"PYTHONPATH": str(ROOT)}) as url:
            environ = os.environ | variables | {"CELERY_BROKER_URL": url}

            def python(arguments: Sequence[object]) -> bytes:
                command = [sys.executable, *map(str, arguments)]
                return subprocess.check_output(command, cwd=ROOT, env=environ, timeout=DRAIN_WITHIN_S)

            pids = [child.pid for child in psutil.Process().children()]
            found = at_rate(
                RATE, lambda *load: python(["-m", "bench.peers.steady_submitter", APP, *load]), counts, pids
            )
            return found | {"publish_ms": float(python(["-c", PUBLISH]))}


def main() -> None:
    options = bench_options(__doc__).parse_args()
    rounds, directory = 1 if options.quick else 3, disk_directory(options.directory)
    values: defaultdict[str, list[float]] = defaultdict(list)
    try:
        for number in range(rounds):
            for acks, acks_late in ACKS.items():
                for name, system in SYSTEMS.items():
                    found = measure(system, acks_late, directory / f"{number}-{acks}-{name}")
                    for field in FIELDS:
                        values[f"{name}_{acks}_{field}"].append(found[field])
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report(
        "celery_app", rounds, {name: figure(each, "ms") for name, each in values.items()}, as_json=options.json
    )


if __name__ == "__main__":
    main()
