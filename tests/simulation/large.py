"""Simulation of fifty nodes, five of them voters. Two voters die permanently and other nodes take over their votes.

All invariants must hold on every node. `python -m tests.simulation.large --seed 3` runs one seed; on a failure it
prints the reason and exits with status 1.
"""

from __future__ import annotations

import argparse
import logging
import os
import random
import sys
from dataclasses import replace
from typing import Any

from quorate.cluster.node.members.votes import VoterReplacement
from quorate.consensus import operations
from tests.simulation.checkers.calls import CallRecord
from tests.simulation.checkers.raft import Violation
from tests.simulation.machines.node import SimNode
from tests.simulation.runs.cluster import Cluster
from tests.simulation.runs.faults import draw_plan

VOTERS, NON_VOTERS = 5, 45
LEASE_S = 20.0  # with a shorter lease, most entries are renewals and a run takes three times as long
STARTUP_S = 1.5  # time to elect a leader and connect all nodes
DEATHS_S = (STARTUP_S, STARTUP_S + 2.0)
AWAY_S = 0.5  # a voter that is unreachable for this long is replaced
POLL_S = 0.1
END_S = 5.5
COUNTED_S = 1.0
LAG_MAX = 50  # entries


def build(seed: int, others: int) -> Cluster:
    """Start a cluster with `others` non-voting nodes and run it until it has a leader."""
    random.seed(seed)  # pysyncobj draws its election timeouts from the global generator
    plan = replace(
        draw_plan(seed), nodes=VOTERS, faults=(), misconfigured_s=0.0, interval=False, clients=2, think_s=0.3
    )
    cluster = Cluster(replace(plan, usual_delay_s=(0.0003, 0.0015), snapshot_entries=300))
    cluster.config = replace(cluster.config, lease_s=LEASE_S)
    for number in range(others):
        name = f"n{VOTERS + number}:7000"
        cluster.nodes[name] = SimNode(cluster, name, cluster.founders, joining=True)
    for node in cluster.nodes.values():
        node.start()
    cluster.workload.start()
    cluster.timeline.run_until(STARTUP_S)
    return cluster


class VoteMover:
    """Replaces unreachable voters, as `cluster/node/members/vote_keeper.py` does on a real leader."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._votes, self._is_changing = cluster, VoterReplacement(AWAY_S), False
        self._poll()

    def _poll(self) -> None:
        cluster = self._cluster
        cluster.timeline.after(POLL_S, self._poll)
        leader = cluster.leader()
        if leader is None or self._is_changing:
            return
        library = leader.replica.raft.library
        members, linked = set(library.members), set(library.connected())
        away = members - linked - {leader.name}
        change = self._votes.next(sorted(members), sorted(away), sorted(linked - members), cluster.timeline.now_s)
        if change is not None:
            self._is_changing = True
            after = sorted((members | ({change.add} - {""})) - {change.remove})
            operation = operations.change_group(library.members, after)
            cluster.workload.call(leader, "change group", operation, 1.0, then=self._changed)

    def _changed(self, _: CallRecord) -> None:
        self._is_changing = False


def play(seed: int) -> str:
    """Run one seed. Return a description of the failure, or an empty string."""
    cluster = build(seed, NON_VOTERS)
    VoteMover(cluster)
    dead = []
    for at_s, is_leader in zip(DEATHS_S, (True, seed % 2 == 0), strict=True):
        cluster.timeline.run_until(at_s)
        leader = cluster.leader()
        chosen = [name for name in cluster.group() if (leader is not None and name == leader.name) == is_leader]
        dead.append(chosen[seed % len(chosen)])
        cluster.nodes[dead[-1]].retire()
    cluster.timeline.run_until(END_S)
    cluster.heal()
    group = cluster.group()
    if len(group) != VOTERS or {*group} & {*dead}:
        return f"{', '.join(dead)} died, and {', '.join(group)} vote"
    applied = {node.name: node.replica.raft.library.last_applied for node in cluster.live()}
    end = max(applied.values())
    late = [name for name in cluster.nodes if name not in dead and applied.get(name, 0) < end - LAG_MAX]
    return f"{', '.join(late)} do not follow" if late else ""


def messages_to_each(seed: int, others: int) -> float:
    """Return how many messages per second the leader of a healthy cluster sends to each follower."""
    cluster, sent = build(seed, others), 0
    original_watch, leader = cluster.network.watch, cluster.leader()
    assert leader is not None

    def watch(sender: str, receiver: str, message: dict[str, Any]) -> None:
        nonlocal sent
        sent += sender == leader.name
        original_watch(sender, receiver, message)

    cluster.network.watch = watch
    cluster.timeline.run_until(STARTUP_S + COUNTED_S)
    return sent / COUNTED_S / (VOTERS + others - 1)


def main() -> int:
    parser = argparse.ArgumentParser("tests.simulation.large", description=__doc__)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--messages", action="store_true", help="count those of the leader")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)
    if options.messages:
        few, many = (messages_to_each(options.seed, others) for others in (0, NON_VOTERS))
        print(f"{few:.0f} messages a second to each of {VOTERS - 1} followers, {many:.0f} of {VOTERS + NON_VOTERS - 1}")
        return 0
    try:
        why = play(options.seed)
    except Violation as violation:
        why = str(violation)
    print(f"seed {options.seed}: {why or 'clean'}")
    return 1 if why else 0


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # set order depends on the hash seed, and runs must be repeatable
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "tests.simulation.large", *sys.argv[1:]])
    sys.exit(main())
