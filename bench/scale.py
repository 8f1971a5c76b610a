"""Measure how the cost of a task depends on cluster size, delayed tasks, ledger size and argument size.

Usage: `python -m bench.scale [--json] [--quick] [--threads]`

The cost of a task is the CPU time that all nodes and their workers use per task, beyond their idle use. Each
`cpu_ratio` figure divides the cost in a large case by the cost in a small one, so a ratio near 1 means that the cost
does not grow.

Real nodes run on this machine with one worker each, and three of them vote in Raft. The ledger is the state that Raft
replicates; it records the key (the integer ID) of every executed task.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
from confluent_kafka.admin import AdminClient

from bench.cost import THREADS, ResourceUsage, cost_of_task, show_threads
from bench.harness.backlog import HANDLER, disk_and_broker
from bench.harness.big_ledger import big_ledger, create_data_directory
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import RunningCluster, running_cluster
from bench.workloads.drain import HANDLERS, with_descendants

SUBMITS_PER_S = 200
WARM_UP_S = 3.0
TURNS, TURN_S = 5, 2.0  # `measure_single_nodes` measures each case this many times, for this long
TASKS_PER_CALL = 10_000
HOUR_S = 3_600.0
VOTERS = 3
METADATA_WITHIN_S = 20.0
TEXT_HANDLER = "swallow"  # takes one string and does nothing
EXECUTED_KEYS = 10**8
NODE_CLUSTER_NAME = "quorate"  # the cluster name in the ledger of a regular node


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """The size of a benchmark run.

    Attributes:
        rounds: How often all measurements are repeated.
        seconds: The duration of one measurement.
        nodes: The cluster sizes to compare, smallest first.
        waiting: How many delayed tasks are stored in order to measure their effect on the cost of other tasks.
    """

    rounds: int
    seconds: float
    nodes: tuple[int, ...]
    waiting: int


FULL = Size(rounds=3, seconds=10.0, nodes=(3, 6, 12), waiting=1_000_000)
QUICK = Size(rounds=1, seconds=5.0, nodes=(3, 6, 12), waiting=100_000)


def cores_used(pids: Sequence[int], seconds: float) -> dict[int, float]:
    """Return how many cores each node and its workers use over `seconds`."""
    process_trees = {pid: with_descendants([pid]) for pid in pids}
    before, began = {pid: ResourceUsage.now(tree) for pid, tree in process_trees.items()}, time.monotonic()
    time.sleep(seconds)
    span_s = time.monotonic() - began
    return {pid: ResourceUsage.now(tree).cpu_s_since(before[pid]) / span_s for pid, tree in process_trees.items()}


def leader_of(running: RunningCluster) -> int:
    """Return the process ID of the Raft leader."""
    return next(view.pid for view in running.client.nodes() if view.is_leader)


def measure_footprint(running: RunningCluster, kafka: str, values: dict[str, list[float]]) -> None:
    """Count the cluster's partitions, and the most Kafka connections and threads that any of its nodes has."""
    metadata = AdminClient({"bootstrap.servers": kafka}).list_topics(timeout=METADATA_WITHIN_S)
    topics = [topic for name, topic in metadata.topics.items() if name.startswith(f"{running.prefix}.")]
    ports = {broker.port for broker in metadata.brokers.values()}
    nodes = [psutil.Process(int(node["pid"])) for node in running.nodes]
    connections = [sum(1 for one in node.net_connections() if one.raddr and one.raddr.port in ports) for node in nodes]
    values["partitions"].append(sum(len(topic.partitions) for topic in topics))
    values["kafka_connections_per_node"].append(max(connections))
    values["threads_per_node"].append(max(node.num_threads() for node in nodes))


def measure_clusters(
    directory: Path, kafka: str, size: Size, values: dict[str, list[float]], *, shows_threads: bool
) -> None:
    """Measure idle CPU use and the cost of a task at each cluster size, and append the results to `values`.

    The smallest cluster is then measured again while it stores many delayed tasks.
    """
    costs: dict[int, float] = {}
    for nodes in size.nodes:
        where = directory / str(nodes)
        with running_cluster(where, HANDLERS, kafka, nodes=nodes, workers=1, voters=VOTERS) as running:
            client = running.client
            open_loop(
                lambda _due, to=client: to.submit(HANDLER), per_s=SUBMITS_PER_S, seconds=WARM_UP_S, threads=THREADS
            )
            leader, pids = leader_of(running), [int(node["pid"]) for node in running.nodes]
            idle_cores = cores_used(pids, size.seconds)
            values[f"idle_cores_{nodes}_nodes"].append(sum(idle_cores.values()))
            values[f"idle_cores_of_leader_{nodes}_nodes"].append(idle_cores[leader])
            cost = cost_of_task(running, SUBMITS_PER_S, size.seconds)
            costs[nodes] = cost.cpu_us
            if shows_threads:
                print(f"{nodes} nodes: {cost.cpu_us:.0f} us")
                show_threads(running, cost)
            leader_us = sum(thread_us for (pid, _), thread_us in cost.by_thread_us.items() if pid == leader)
            values[f"cpu_us_of_leader_{nodes}_nodes"].append(leader_us)
            if nodes == size.nodes[0]:
                measure_footprint(running, kafka, values)
                for _ in range(0, size.waiting, TASKS_PER_CALL):
                    client.submit_many(HANDLER, [()] * TASKS_PER_CALL, delay_s=HOUR_S)
                with_waiting_us = cost_of_task(running, SUBMITS_PER_S, size.seconds).cpu_us
                values["cpu_ratio_beside_waiting"].append(with_waiting_us / costs[nodes])
    few, *_, many = size.nodes
    values[f"cpu_ratio_{many}_to_{few}_nodes"].append(costs[many] / costs[few])


def measure_single_nodes(directory: Path, kafka: str, values: dict[str, list[float]]) -> None:
    """Measure how the cost of a task grows with a 10 kB argument, and with a ledger of `EXECUTED_KEYS` keys.

    The baseline for both is a task with a one-character argument, on a node with an empty ledger.

    The cases alternate in short turns, because the differences between them are smaller than the changes in a shared
    machine's speed within a minute.
    """

    def cost_us(running: RunningCluster, text: str) -> float:
        return cost_of_task(running, SUBMITS_PER_S, TURN_S, handler=TEXT_HANDLER, arguments=(text,)).cpu_us

    def prepare(nodes: Sequence[dict[str, Any]]) -> None:
        """Give the node a ledger with `EXECUTED_KEYS` executed keys before it starts."""
        (node,) = nodes
        ledger = Path(node["data_dir"]) / "ledger"
        sections = big_ledger(dense=EXECUTED_KEYS)
        create_data_directory(
            sections, directory=ledger, node=node["peer"], founders=[node["peer"]], cluster=NODE_CLUSTER_NAME
        )

    with (
        running_cluster(directory / "new", HANDLERS, kafka, nodes=1, workers=1) as empty_ledger,
        running_cluster(directory / "old", HANDLERS, kafka, nodes=1, workers=1, prepare=prepare) as large_ledger,
    ):
        for client in (empty_ledger.client, large_ledger.client):
            open_loop(
                lambda _due, to=client: to.submit(TEXT_HANDLER, "x"),
                per_s=SUBMITS_PER_S,
                seconds=WARM_UP_S,
                threads=THREADS,
            )
        for _ in range(TURNS):
            large_ledger_us = cost_us(large_ledger, "x")
            baseline_us = cost_us(empty_ledger, "x")
            large_argument_us = cost_us(empty_ledger, "x" * 10_000)
            values["cpu_ratio_after_1e8_keys"].append(large_ledger_us / baseline_us)
            values["cpu_ratio_with_10_kb"].append(large_argument_us / baseline_us)


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument(
        "--threads", action="store_true", help="break the CPU time down by thread for each cluster size"
    )
    options = parser.parse_args()
    size = QUICK if options.quick else FULL
    few, *_, many = size.nodes
    values: defaultdict[str, list[float]] = defaultdict(list)
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for number in range(0 if skip_reason else size.rounds):
            measure_clusters(directory / f"scale-{number}", kafka, size, values, shows_threads=options.threads)
            measure_single_nodes(directory / f"alone-{number}", kafka, values)
    # Each figure's unit and its highest acceptable value, or `None` if it has no target.
    targets: dict[str, tuple[str, float | None]] = {
        f"idle_cores_{few}_nodes": ("cores", 0.05),
        "partitions": ("", 60),
        "kafka_connections_per_node": ("", 12),
        "threads_per_node": ("", 50),
        f"idle_cores_{many}_nodes": ("cores", 0.15),
        f"cpu_ratio_{many}_to_{few}_nodes": ("", 1.2),
        "cpu_ratio_beside_waiting": ("", 1.2),
        "cpu_ratio_after_1e8_keys": ("", 1.2),
        "cpu_ratio_with_10_kb": ("", None),
        **{f"idle_cores_of_leader_{nodes}_nodes": ("cores", None) for nodes in size.nodes},
        **{f"cpu_us_of_leader_{nodes}_nodes": ("us", None) for nodes in size.nodes},
    }
    figures = {
        name: figure(values[name], unit, target, at_most=True, skip_reason=skip_reason)
        for name, (unit, target) in targets.items()
    }
    print_report("scale", size.rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
