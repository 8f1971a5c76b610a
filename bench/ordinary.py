"""Measure what a backlog of ordinary tasks costs, beside Celery and Dramatiq.

Usage: `python -m bench.ordinary [--json] [--quick] [--no-peers]`

Tasks that wait 20 ms and return a value run on six slots, so they finish one at a time. The cost is the CPU time of
everything but the client: the nodes, their workers and the broker.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import psutil

from bench.cost import ResourceUsage
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from bench.peers.counting import ORDINARY_S, runs
from bench.peers.environments import PeerMissing, Redis, environment
from bench.peers.python_peers import RESULT_PEERS, ROOT, running_worker
from bench.workloads.drain import with_descendants
from quorate import Client
from quorate.cluster.local.dev_broker import DevBroker

HANDLERS = ("bench.handlers.ordinary_handlers",)
SLOTS, TASKS = 6, 1_500
CASES = {1: ("plain",), 3: ("plain", "once", "limited", "ordered")}  # by the number of nodes
PEER_WORKERS = {  # each runs three times
    "celery": "celery -A bench.peers.celery_ordinary worker -c 2 --without-gossip --without-mingle -n {number}",
    "dramatiq": "dramatiq bench.peers.dramatiq_ordinary -p 2 -t 1",
}
MEASURED = (0.25, 0.9)  # the part of the backlog
DRAIN_WITHIN_S = 200.0
UNITS = {"cpu_ms": "ms", "busy": "share", "turns": "1", "share_of_celery": "share"}

Figures = dict[str, float]


def measure(counts: Path, submit: Callable[[int], object], pids: Sequence[int], counted: Sequence[int] = ()) -> Figures:
    """Drain one backlog to warm up, and measure the middle of a second one. Turns are those of the `counted` processes."""
    for _ in range(2):
        first, deadline = runs(counts), time.monotonic() + DRAIN_WITHIN_S
        submit(TASKS)
        readings = []
        for share in (*MEASURED, 1.0):
            while runs(counts) - first < share * TASKS:
                if time.monotonic() > deadline:
                    raise RuntimeError(f"only {runs(counts) - first} of {TASKS} tasks ran in {DRAIN_WITHIN_S:g} s")
                time.sleep(0.05)
            turns = sum(ResourceUsage.now([*map(psutil.Process, counted)]).timeslices.values())
            cpu_s = sum(sum(process.cpu_times()[:2]) for process in with_descendants(list(pids)))
            readings.append((runs(counts), time.monotonic(), cpu_s, turns))
    tasks, wall_s, cpu_s, turns = (after - before for before, after in zip(*readings[:2], strict=True))
    figures = {"cpu_ms": 1000 * cpu_s / tasks, "busy": tasks * ORDINARY_S / wall_s / SLOTS}
    return figures | ({"turns": turns / tasks} if counted else {})


def submit_to(client: Client, handler: str, count: int) -> None:
    if handler != "ordered":
        client.submit_many(handler, [()] * count)
        return
    for order in range(SLOTS):
        client.submit_many(handler, [()] * (count // SLOTS), order_key=str(order))


def of_quorate(directory: Path, counts: Path, broker: DevBroker) -> Iterator[tuple[str, Figures]]:
    for nodes, handlers in CASES.items():
        variables = {"BENCH_COUNTS": str(counts), "BENCH_SLOTS": str(SLOTS // nodes)}
        with running_cluster(directory / "nodes", HANDLERS, broker.bootstrap, nodes=nodes, environment=variables) as up:
            pids = [int(node["pid"]) for node in up.nodes]
            for handler in handlers:
                submit = partial(submit_to, up.client, handler)
                yield f"{handler}_{nodes}", measure(counts, submit, [*pids, broker.pid or 0], pids)


@contextmanager
def running_peer(name: str, directory: Path, counts: Path) -> Iterator[tuple[list[int], Callable[..., object]]]:
    """Run Celery or Dramatiq with Redis. Raises `PeerMissing`.

    Yield their process IDs, and a function that runs a submitter of `bench.peers`, given its name and arguments.
    """
    programs, before = environment(name, RESULT_PEERS[name].requirements), set(psutil.Process().children())
    with Redis(directory) as url, ExitStack() as workers:
        environ = os.environ | {"BENCH_BROKER": url, "BENCH_COUNTS": str(counts), "PYTHONPATH": str(ROOT)}
        for number in range(3):
            program, *arguments = PEER_WORKERS[name].format(number=number).split()
            workers.enter_context(running_worker([str(programs / program), *arguments], environ, directory / "log"))

        def run(submitter: str, *arguments: object) -> None:
            command = [
                programs / "python",
                "-m",
                f"bench.peers.{submitter}",
                f"bench.peers.{name}_ordinary",
                *arguments,
            ]
            subprocess.run([*map(str, command)], env=environ, check=True, timeout=DRAIN_WITHIN_S)

        yield [child.pid for child in set(psutil.Process().children()) - before], run


def of_peer(name: str, directory: Path, counts: Path) -> Figures:
    """Measure Celery or Dramatiq. Raises `PeerMissing`."""
    with running_peer(name, directory, counts) as (pids, run):

        def submit(count: int) -> None:
            """Suspend the workers meanwhile, because they would otherwise keep up with the submits."""
            paused = [each for each in with_descendants(pids) if each.name() != "redis-server"]
            for process in paused:
                process.suspend()
            run("submitter", count)
            for process in paused:
                process.resume()

        return measure(counts, submit, pids)


def one_round(directory: Path, peers: Sequence[str]) -> dict[str, Figures]:
    (counts := directory / "counts").mkdir(parents=True)
    broker = DevBroker(directory / "broker")
    try:
        broker.start()
        found = dict(of_quorate(directory, counts, broker))
    finally:
        broker.stop()
    for name in peers:
        try:
            found[name] = of_peer(name, directory, counts)
        except PeerMissing as error:
            print(f"{name} was not measured: {error}", file=sys.stderr)
    for figures in found.values() if "celery" in found else ():
        figures["share_of_celery"] = figures["cpu_ms"] / found["celery"]["cpu_ms"]
    return found


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--no-peers", action="store_true", help="measure only Quorate")
    options = parser.parse_args()
    rounds, directory = 1 if options.quick else 3, disk_directory(options.directory)
    values: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
    try:
        for number in range(rounds):
            for case, figures in one_round(
                directory / str(number), () if options.no_peers else [*PEER_WORKERS]
            ).items():
                for field, value in figures.items():
                    values[case, field].append(value)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    summary = {f"{case}_{field}": figure(samples, UNITS[field]) for (case, field), samples in values.items()}
    print_report("ordinary", rounds, summary, as_json=options.json)


if __name__ == "__main__":
    main()
