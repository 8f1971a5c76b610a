"""Fifty nodes, five with a vote: voters die for good, others get their votes, and all that is promised holds for each of the fifty.

`python -m tests.simulation.large --seed 3` plays one again. It ends with 1 and a sentence when something is wrong.
"""

from __future__ import annotations

import argparse
import logging
import os
import random
import sys
from dataclasses import replace
from typing import Any

from quorate.cluster.engine.members.votes import Votes
from quorate.consensus import operations
from tests.simulation.checkers.calls import Record
from tests.simulation.checkers.raft import Violation
from tests.simulation.machines.node import SimNode
from tests.simulation.runs.cluster import Cluster
from tests.simulation.runs.faults import draw_plan

VOTERS, OTHERS = 5, 45
LEASE_S = 20.0  # else most entries are renewals of fifty sessions, and a seed takes three times as long
CALM_S = 1.5  # a first leader, and links to all
DEATHS_S = (CALM_S, CALM_S + 2.0)
AWAY_S = 0.5  # then a vote moves
LOOK_S = 0.1
END_S = 5.5
COUNTED_S = 1.0
LAG_MAX = 50  # entries


def build(seed: int, others: int) -> Cluster:
    """Started. Nothing is wrong in it yet."""
    random.seed(seed)  # the library draws its election timeouts from the global one
    plan = replace(draw_plan(seed), nodes=VOTERS, faults=(), interval=False, clients=2, think_s=0.3)
    cluster = Cluster(replace(plan, usual_delay_s=(0.0003, 0.0015), snapshot_entries=300))
    cluster.config = replace(cluster.config, lease_s=LEASE_S)
    for number in range(others):
        name = f"n{VOTERS + number}:7000"
        cluster.nodes[name] = SimNode(cluster, name, cluster.founders, joining=True)
    for node in cluster.nodes.values():
        node.start()
    cluster.workload.start()
    cluster.timeline.run_until(CALM_S)
    return cluster


class VoteMover:
    """As the leader's node does it (`cluster/node/members/vote_keeper.py`)."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._votes, self._is_changing = cluster, Votes(AWAY_S), False
        self._look()

    def _look(self) -> None:
        cluster = self._cluster
        cluster.timeline.after(LOOK_S, self._look)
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

    def _changed(self, _: Record) -> None:
        self._is_changing = False


def play(seed: int) -> str:
    """-> what is wrong, "" if nothing is."""
    cluster = build(seed, OTHERS)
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
    """That the leader of a calm cluster sends to each of its followers in a second."""
    cluster, sent = build(seed, others), 0
    judged, leader = cluster.network.watch, cluster.leader()
    assert leader is not None

    def watch(sender: str, receiver: str, message: dict[str, Any]) -> None:
        nonlocal sent
        sent += sender == leader.name
        judged(sender, receiver, message)

    cluster.network.watch = watch
    cluster.timeline.run_until(CALM_S + COUNTED_S)
    return sent / COUNTED_S / (VOTERS + others - 1)


def main() -> int:
    parser = argparse.ArgumentParser("tests.simulation.large", description=__doc__)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--messages", action="store_true", help="count those of the leader")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)
    if options.messages:
        few, many = (messages_to_each(options.seed, others) for others in (0, OTHERS))
        print(f"{few:.0f} messages a second to each of {VOTERS - 1} followers, {many:.0f} of {VOTERS + OTHERS - 1}")
        return 0
    try:
        why = play(options.seed)
    except Violation as violation:
        why = str(violation)
    print(f"seed {options.seed}: {why or 'clean'}")
    return 1 if why else 0


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # sets of strings iterate by hash: a seed must mean one run
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "tests.simulation.large", *sys.argv[1:]])
    sys.exit(main())
