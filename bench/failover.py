"""Measure how long the ledger is unavailable after its leader dies.

Usage: `python -m bench.failover [--json] [--quick]`

Three ledger nodes run in separate processes and flush to disk. The leader is repeatedly killed with SIGKILL while each
of the others requests a claim every 10 ms. The time runs from the signal to the first response to a claim requested
after it. The killed node is restarted before the next round. Finally, a whole cluster, with Kafka and workers, loses
its leader under 5,000 tasks per second.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import NodeGroup, disk_directory
from bench.workloads import failover_tasks
from bench.workloads.failover_tasks import Failover
from quorate.cluster.local.kafka_jars import BrokerError, find_java, kafka_jars

QUORATE_NODE = "bench.harness.ledger_node"  # the module that each ledger node runs
SNAPSHOT_EVERY_S = 60.0  # the default
SETTLE_S = 0.5  # time spent probing before the kill, so that the ledger is busy
ANSWER_WITHIN_S = 20.0
POLL_INTERVAL_S = 0.05
TASKS_PER_S = 5_000


def kill_leader(group: NodeGroup) -> float:
    """Kill and restart the leader, and return for how many seconds no claim was answered."""
    leader = group.leader()
    others = [node for address, node in group.nodes.items() if address != leader]
    for node in others:
        node.ask("probe")  # start requesting claims
    time.sleep(SETTLE_S)
    killed_at = group.nodes[leader].kill()
    answered_at = None
    while answered_at is None:
        if time.monotonic() > killed_at + ANSWER_WITHIN_S:
            raise RuntimeError(f"no claim was answered for {ANSWER_WITHIN_S:g} s after the leader was killed")
        time.sleep(POLL_INTERVAL_S)
        moments = [node.ask("probed", since=killed_at)["answered_at"] for node in others]
        answered_at = min((moment for moment in moments if moment is not None), default=None)
    for node in others:
        node.ask("probe_end")
    group.start(leader).ask("ready")
    return float(answered_at - killed_at)


def ledger_downtimes(kills: int, directory: Path) -> list[float]:
    """Kill the leader of a new group `kills` times, and return the seconds of downtime after each kill."""
    with NodeGroup(QUORATE_NODE, directory, str(SNAPSHOT_EVERY_S)) as group:
        return [kill_leader(group) for _ in range(kills)]


def task_figures(failovers: Sequence[Failover], skip_reason: str) -> dict[str, Any]:
    """Return the figures of the cluster failovers. `skip_reason` explains those that were not measured."""

    def seconds(name: str, target: float | None = None) -> dict[str, Any]:
        return figure(
            [getattr(failover, name) for failover in failovers], "s", target, at_most=True, skip_reason=skip_reason
        )

    return {
        "submits_answered_again_s": seconds("submits_answered_again_s", 0.3),
        "executions_resumed_s": seconds("executions_resumed_s", 0.5),
        "executions_pause_s": seconds("executions_pause_s"),
        "submitted_per_s": figure([failover.tasks_per_s for failover in failovers], "1/s", skip_reason=skip_reason),
        "lost": figure([failover.lost for failover in failovers], "", 0, at_most=True, skip_reason=skip_reason),
        "doubled_exactly_once": figure([], "", 0, at_most=True, skip_reason="`python -m bench.recovery` counts them"),
        "run_twice_at_least_once": figure([failover.run_twice for failover in failovers], "", skip_reason=skip_reason),
    }


def task_failovers(runs: int, directory: Path) -> tuple[list[Failover], str]:
    """Return the measured failovers, or none and the reason if Kafka or Java is missing."""
    try:
        kafka_jars()
        find_java()
    except BrokerError as missing:
        return [], f"no broker: {missing}"
    return [failover_tasks.measure(directory / f"tasks-{run}", TASKS_PER_S) for run in range(runs)], ""


def figures_of(downtimes: list[float]) -> dict[str, Any]:
    """Return the median and the longest ledger downtime, each with its target."""
    return {
        "ledger_answers_again_s": figure(downtimes, "s", 0.1, at_most=True),
        "ledger_answers_again_s_max": figure([max(downtimes)], "s", 2.0, at_most=True),
    }


def main() -> None:
    options = bench_options(__doc__).parse_args()
    kills, task_runs = (6, 1) if options.quick else (20, 3)
    directory = disk_directory(options.directory)
    try:
        downtimes = ledger_downtimes(kills, directory / "own")
        failovers, skip_reason = task_failovers(task_runs, directory)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report("failover", kills, figures_of(downtimes) | task_figures(failovers, skip_reason), as_json=options.json)


if __name__ == "__main__":
    main()
