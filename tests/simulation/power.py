"""All nodes end at once, and come back: what is then missing of that which was committed?

A calm group works under load, every node is killed or loses its power in the same moment, and a second group begins with what is on the
disks. `python -m tests.simulation.power --how power-interval --seeds 100` ends with 1 and a sentence if more is missing than
docs/develop/consensus.md says.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random
from typing import Any

import tests.simulation.machines.node as node_module
from quorate.consensus import operations
from quorate.consensus.ledger.commands import Opcode, decode_entry
from quorate.consensus.ledger.machine import Applied
from quorate.consensus.replica import group_commit
from quorate.consensus.storage.directory import Storage
from tests.simulation.machines.node import SimNode, State
from tests.simulation.runs.cluster import Cluster
from tests.simulation.runs.faults import draw_plan

WAYS = {  # how -> (sync mode interval, power is lost)
    "power-interval": (True, True),
    "kill-interval": (True, False),
    "power-always": (False, True),
}
MAY_BE_GONE = {Opcode.EXECUTE, Opcode.EXECUTE_CLAIMED, Opcode.RENEW, Opcode.BARRIER}
MUTANTS = ("claims-are-lazy", "boot-id-unseen")
CLAIMS_SHARE = 0.04  # of the last calls
SLACK_S = 0.1  # beside the interval: a step of the timer, and the flush itself
OTHER_CHANCE = 1_000_000_000  # for the second group: a life of a node never draws what another has drawn
ALONE_S = 8.0  # so long two of three look for a leader
GROUP_S = 20.0


class Missing(Exception):
    """More than may be missing."""


@dataclass(slots=True, kw_only=True)
class Past:
    """What the first group had when it ended. `committed`: index -> entry with its head; `applied_s`: when the first node applied it."""

    ended_s: float
    interval_s: float
    committed: dict[int, bytes]
    applied_s: dict[int, float] = field(default_factory=dict)
    votes: dict[str, tuple[int, str | None]] = field(default_factory=dict)


def play(how: str, seed: int) -> int:
    """-> how many committed entries are gone. Raises `Missing` or `Violation`."""
    interval, power = WAYS[how]
    chance = Random(f"power {seed}")
    plan = replace(
        draw_plan(seed),
        nodes=3,
        clients=6,
        think_s=chance.choice((0.01, 0.05)),
        usual_delay_s=(0.0003, 0.0015),
        snapshot_entries=100_000,
        interval=interval,
        kinds=(),
        faults=(),
    )
    first = Cluster(plan)
    past = _work(first, chance)
    for node in first.nodes.values():
        past.votes[node.name] = (node.storage.journal.getCurrentTerm(), node.storage.journal.getVotedForNodeId())
        node.state = State.DOWN
        node.disk.crash(power=power)
    second = Cluster(replace(plan, clients=0, seed=seed + OTHER_CHANCE))
    for name, node in second.nodes.items():
        node.disk = first.nodes[name].disk
        node.disk.wait = node.clock.wait
        node.boots += power
        node.lacks = power and interval
    *some, last = second.nodes.values()
    for node in some:
        _start(node, past)
    second.timeline.run_until(ALONE_S)
    if (second.leader() is None) != (power and interval):
        raise Missing(f"two of three {'elect' if second.leader() else 'do not elect'} a leader")
    _start(last, past)
    second.timeline.run_until(second.timeline.now_s + GROUP_S)
    second.heal()
    return _compare(how, past, second)


def _work(cluster: Cluster, chance: Random) -> Past:
    """All sorts of commands, then for a moment nearly marks alone: what is flushed at once flushes all before it."""
    applied_s: dict[int, float] = {}
    judged = cluster.judges.applied

    def applied(node: SimNode, entry: bytes, term: int, found: Applied) -> None:
        applied_s.setdefault(node.replica.raft.library.last_applied + 1, node.clock.now_s())
        judged(node, entry, term, found)

    cluster.judges.applied = applied  # type: ignore[method-assign,assignment]
    for node in cluster.nodes.values():
        node.start()
    cluster.workload.start()
    cluster.timeline.run_until(chance.uniform(3.0, 6.0))
    cluster.workload.stop()
    timeline = cluster.timeline
    for _ in range(chance.randint(0, 80)):
        node = chance.choice(list(cluster.nodes.values()))
        keys = node.ledger.blocks.next_key
        if node.up and keys > 1:
            key = chance.randrange(1, keys)
            if chance.random() < CLAIMS_SHARE:
                cluster.workload.call(node, "claim", operations.claim([(key, 0)]), 2.0)
            else:
                cluster.workload.call(node, "execute", operations.execute([key]), 2.0)
        timeline.run_until(timeline.now_s + chance.uniform(0.001, 0.012))
    ahead = max(cluster.nodes.values(), key=lambda node: node.replica.raft.library.commit_index)
    committed = _entries(ahead, ahead.replica.raft.library.commit_index)
    return Past(
        ended_s=timeline.now_s, interval_s=cluster.config.sync_interval_s, committed=committed, applied_s=applied_s
    )


def _start(node: SimNode, past: Past) -> None:
    node.start()
    journal = node.storage.journal
    found = journal.getCurrentTerm(), journal.getVotedForNodeId()
    if found != past.votes[node.name]:
        raise Missing(f"{node.name} voted {past.votes[node.name]} and remembers {found}")


def _entries(node: SimNode, until: int) -> dict[int, bytes]:
    journal: Any = node.storage.journal
    return {index: command for command, index, _ in journal[:] if index <= until}


def _compare(how: str, past: Past, second: Cluster) -> int:
    leader = second.leader()
    assert leader is not None
    kept = _entries(leader, leader.replica.raft.library.commit_index)
    gone = [index for index, entry in sorted(past.committed.items()) if kept.get(index) != entry]
    if not gone:
        return 0
    if how != "power-interval":
        raise Missing(f"{len(gone)} committed entries are gone, the first is {gone[0]}")
    if gone != [index for index in sorted(past.committed) if index >= gone[0]]:
        raise Missing(f"entries are gone out of the middle: {gone[:20]}")
    for index in gone:
        sorts = {command[0] for command in decode_entry(past.committed[index][2:]).commands}
        if not sorts <= MAY_BE_GONE:
            raise Missing(f"entry {index} is gone, and it has commands {sorts - MAY_BE_GONE}")
        ago_s = past.ended_s - past.applied_s.get(index, past.ended_s)
        if ago_s > past.interval_s + SLACK_S:
            raise Missing(f"entry {index} is gone, and it was committed {ago_s:.3f} s before the end")
    return len(gone)


def _break(mutant: str) -> None:
    """A rule is switched off, for the rest of this process."""
    if mutant == "claims-are-lazy":
        group_commit.LAZY = group_commit.LAZY | {Opcode.CLAIM}
    else:
        node_module.open_storage = partial(_open_blindly, node_module.__dict__["open_storage"])  # type: ignore[attr-defined]


def _open_blindly(opened: Callable[..., Storage], *arguments: Any, boot_id: str, **options: Any) -> Storage:
    return opened(*arguments, boot_id="always the same", **options)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.power", description=__doc__)
    parser.add_argument("--how", choices=sorted(WAYS), default="power-interval")
    parser.add_argument("--seed", type=int, help="one seed")
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument("--mutant", choices=MUTANTS)
    arguments = parser.parse_args()
    if arguments.mutant:
        _break(arguments.mutant)
    seeds = [arguments.seed] if arguments.seed is not None else range(arguments.seeds)
    gone = 0
    for seed in seeds:
        try:
            gone += play(arguments.how, seed)
        except Exception as error:
            print(f"{arguments.how}, seed {seed}: {type(error).__name__}: {error}")
            return 1
    print(f"{arguments.how}: {len(seeds)} seeds, {gone} committed entries gone")
    return 0


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # as in __main__.py
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "tests.simulation.power", *sys.argv[1:]])
    sys.exit(main())
