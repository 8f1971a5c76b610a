"""Measure what a dead machine costs its callers, on three nodes.

Usage: `python -m bench.dead_machine [--json] [--quick]`

A node and its workers are frozen, so that they answer nothing and close no connection. All callers list that node
first, and make their calls concurrently at that moment. The leader and a follower are frozen in turn. Each figure is
the time of one call; those that start with `healthy` are from before the failure.
"""

from __future__ import annotations

import shutil
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import psutil

from bench.harness.backlog import HANDLER, bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from bench.workloads.drain import HANDLERS
from quorate import Client
from quorate.cluster.local.node_command import QUORATE

Calls = Mapping[str, Callable[[], object]]


def took_s(call: Callable[[], object]) -> float:
    started = time.perf_counter()
    call()
    return time.perf_counter() - started


def new_callers(addresses: str) -> Calls:
    def submit() -> None:
        with Client(addresses) as client:
            client.submit(HANDLER)

    def command(*words: str, status: tuple[int, ...] = (0,)) -> None:
        done = subprocess.run([*QUORATE, *words, "--api", addresses], capture_output=True, text=True, check=False)
        assert done.returncode in status, done.stderr

    return {
        "new_client_submit": submit,
        "command_submit": lambda: command("submit", HANDLER),
        "command_status": lambda: command("status", status=(0, 1)),
    }


def connected_callers(addresses: str, stack: ExitStack) -> Calls:
    """Return calls whose clients are already connected to the first node."""
    clients = [stack.enter_context(Client(addresses)) for _ in range(6)]
    done = clients[0].submit(HANDLER)
    done.wait()
    delayed = clients[0].options(delay_s=3600).submit(HANDLER)
    for client in clients:
        client.status(done.key)
    return {
        "submit": lambda: clients[0].submit(HANDLER),
        "submit_after": lambda: clients[1].options(after=done.key).submit(HANDLER),
        "result": lambda: clients[2].result(done.key),
        "explain": lambda: clients[3].explain(delayed.key),
        "list_waiting": lambda: list(clients[4].unfinished()),
        "cancel": lambda: clients[5].cancel([delayed.key]),
    }


def measure(kafka: str, directory: Path, *, is_leader: bool) -> dict[str, float]:
    with running_cluster(directory, HANDLERS, kafka, workers=1) as nodes, ExitStack() as stack:
        victim = next(view.name for view in nodes.client.nodes() if view.is_leader == is_leader)
        ordered = sorted(nodes.nodes, key=lambda node: node["name"] != victim)
        addresses = ",".join(node["api"] for node in ordered)
        found = {f"healthy_{name}": took_s(call) for name, call in new_callers(addresses).items()}
        calls = connected_callers(addresses, stack)
        node = psutil.Process(ordered[0]["pid"])
        for process in (node, *node.children(recursive=True)):
            process.suspend()
            stack.callback(process.resume)
        with ThreadPoolExecutor(len(calls)) as pool:
            times_s = {name: pool.submit(took_s, call) for name, call in calls.items()}
            found |= {name: took_s(call) for name, call in new_callers(addresses).items()}
            return found | {name: time_s.result() for name, time_s in times_s.items()}


def main() -> None:
    options = bench_options(__doc__).parse_args()
    rounds, directory, values = 2 if options.quick else 6, disk_directory(options.directory), defaultdict(list)
    try:
        with bench_broker(options.directory) as kafka:
            for number in range(rounds):
                for name, value in measure(kafka, directory / str(number), is_leader=number % 2 == 0).items():
                    values[f"{name}_s"].append(value)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures = {name: figure(runs, "s") for name, runs in values.items()}
    print_report("dead_machine", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
