"""Measure how long tasks wait when a node leaves or joins.

Usage: `python -m bench.rebalance [--json] [--quick]`

Four nodes, of which three vote, run tasks at a steady rate. One voter is shut down gracefully and then started
again. The figures are the longest wait of any task before and after each change.

Only voters, the nodes that vote in Raft, own Kafka partitions. Each change therefore hands partitions over to another
node.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections import defaultdict, deque
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.harness.backlog import disk_and_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.open_loop import LoadResult, open_loop
from bench.harness.running_cluster import FLOOD_HANDLERS, RunningCluster, running_cluster
from bench.workloads.task_starts import THREADS, first_starts, load
from quorate.cluster.client.client import Client
from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE

NODES, VOTERS = 4, 3
RATE = 200
WARM_S = 4.0
NODE_TIMEOUT_S = 30.0  # time for a node to stop, or to become ready


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    rounds: int
    watched_s: float  # after each change


FULL, QUICK = Plan(rounds=5, watched_s=10.0), Plan(rounds=1, watched_s=8.0)


def measure(running: RunningCluster, directory: Path, plan: Plan, values: Mapping[str, list[float]]) -> None:
    """Submit tasks through three periods (calm, after the node left, after it rejoined), and record their waits."""
    restarted, *others = running.nodes  # a voter, because only voters own partitions
    # The client connects only to the nodes that keep running.
    with Client(",".join(str(node["api"]) for node in others)) as client:
        load(client, directory / "warm", RATE, WARM_S)  # warm up
        file, seconds = directory / "moments", 3 * plan.watched_s
        sent: list[LoadResult] = []  # receives the one result of the submitting thread
        # A task's key (its integer ID) selects its partition; `TASK_KEY_GROUP_SIZE` consecutive keys share one. With
        # consecutive keys, all tasks would go to one partition for over a second, perhaps not one that is being handed
        # over. Keys are therefore taken from many such blocks in turn.
        blocks = [client.reserve(TASK_KEY_GROUP_SIZE) for _ in range(round(RATE * seconds) // TASK_KEY_GROUP_SIZE + 1)]
        keys = deque(key for row in zip(*blocks, strict=True) for key in row)

        def submit_all() -> None:
            sent.append(
                open_loop(
                    lambda _due: client.options(key=keys.popleft()).submit(
                        "note_start", time.monotonic_ns(), str(file)
                    ),
                    per_s=RATE,
                    seconds=seconds,
                    threads=THREADS,
                )
            )

        submitting = threading.Thread(target=submit_all, name="submits")
        began_at_s = time.monotonic()
        submitting.start()
        time.sleep(plan.watched_s)
        left_at_s = time.monotonic()
        os.kill(int(restarted["pid"]), signal.SIGTERM)
        running.cluster.await_end(str(restarted["name"]), timeout_s=NODE_TIMEOUT_S)
        time.sleep(max(0.0, left_at_s + plan.watched_s - time.monotonic()))
        joined_at_s = time.monotonic()
        running.cluster.start_node(str(restarted["name"]))
        submitting.join(seconds + NODE_TIMEOUT_S)
    if not sent or sent[0].failed:
        raise RuntimeError(f"submits failed: {sent[0].why if sent else 'they did not end'}")
    periods = {
        "calm": (began_at_s, left_at_s),
        "leaves": (left_at_s, joined_at_s),
        "joins": (joined_at_s, float("inf")),
    }
    started = first_starts(file, sent[0].count)
    for name, (from_s, until_s) in periods.items():
        waits_s = [
            at_s - submitted_ns / 1e9
            for submitted_ns, at_s in started.items()
            if from_s <= submitted_ns / 1e9 < until_s
        ]
        values[f"longest_wait_ms_{name}"].append(max(waits_s) * 1000)


def main() -> None:
    options = bench_options(__doc__).parse_args()
    plan, values = QUICK if options.quick else FULL, defaultdict[str, list[float]](list)
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for number in range(0 if skip_reason else plan.rounds):
            where = directory / str(number)
            with running_cluster(
                where / "cluster", FLOOD_HANDLERS, kafka, nodes=NODES, workers=1, voters=VOTERS
            ) as running:
                measure(running, where, plan, values)
    targets = {"longest_wait_ms_calm": None, "longest_wait_ms_leaves": 100.0, "longest_wait_ms_joins": 100.0}
    figures = {
        name: figure(values[name], "ms", target, at_most=True, skip_reason=skip_reason)
        for name, target in targets.items()
    }
    print_report("rebalance", plan.rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
