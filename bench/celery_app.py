"""Measure one Celery task under Celery's worker with Redis, and on Quorate.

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

import psutil

from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from bench.ordinary import DRAIN_WITHIN_S, PEER_WORKERS, Figures
from bench.peers.environments import Redis
from bench.peers.python_peers import ROOT, running_worker
from bench.steady import at_rate
from quorate.cluster.local.dev_broker import DevBroker

APP, RATE, PUBLISHES = "bench.peers.celery_ordinary", 50, 300
NODES = {"celery": 0, "one_node": 1, "three_nodes": 3}
ACKS = {"default": "", "acks_late": "1"}
FIELDS = ("cpu_ms", "start_p50_ms", "start_p99_ms", "publish_ms")
PUBLISH = f"""
import time, timeit, {APP} as app
app.submit_steady(time.time(), 0).get(60)
print(timeit.timeit(lambda: app.submit_steady(time.time(), 0), number={PUBLISHES}) * 1000 / {PUBLISHES})
"""


@contextmanager
def workers(nodes: int, directory: Path, variables: Mapping[str, str]) -> Iterator[str]:
    """Run Celery's workers, or this many nodes and their broker. Yield the broker URL."""
    with ExitStack() as stack:
        if not nodes:
            for number in range(3):
                command = [sys.executable, "-m", *PEER_WORKERS["celery"].format(number=number).split()]
                stack.enter_context(running_worker(command, {**os.environ, **variables}, directory / "log"))
            yield variables["BENCH_BROKER"]
            return
        stack.callback((broker := DevBroker(directory / "broker")).stop)
        environment = {**variables, "CELERY_BROKER_URL": "quorate://"}
        cluster = running_cluster(
            directory / "nodes", (), broker.start(), nodes=nodes, celery_app=APP, environment=environment
        )
        yield "quorate://" + ",".join(node["api"] for node in stack.enter_context(cluster).nodes)


def measure(nodes: int, acks_late: str, directory: Path) -> Figures:
    (counts := directory / "counts").mkdir(parents=True)
    with Redis(directory) as redis:
        variables = {"BENCH_BROKER": redis, "BENCH_COUNTS": str(counts), "BENCH_ACKS_LATE": acks_late}
        with workers(nodes, directory, variables | {"PYTHONPATH": str(ROOT)}) as url:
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
                for system, nodes in NODES.items():
                    found = measure(nodes, acks_late, directory / f"{number}-{acks}-{system}")
                    for field in FIELDS:
                        values[f"{system}_{acks}_{field}"].append(found[field])
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report(
        "celery_app", rounds, {name: figure(each, "ms") for name, each in values.items()}, as_json=options.json
    )


if __name__ == "__main__":
    main()
