"""Simulates the simultaneous failure of all nodes, and checks which committed entries are lost.

A healthy group runs under load until every node is killed or loses power. A second group then starts from the same
disks. `python -m tests.simulation.power --how power-interval --seeds 100` exits with status 1 if more is lost than
docs/develop/consensus.md allows.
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
from unittest.mock import patch

import tests.simulation.machines.node as node_module
from quorate.consensus import operations
from quorate.consensus.ledger.commands import Opcode, decode_entry
from quorate.consensus.ledger.machine import Applied
from quorate.consensus.replica import group_commit
from quorate.consensus.storage.directory import Storage
from tests.simulation.machines.node import SimNode, State
from tests.simulation.runs.cluster import Cluster
from tests.simulation.runs.faults import draw_plan

MODES = {  # --how -> (uses `--sync interval`, loses power)
    "power-interval": (True, True),
    "kill-interval": (True, False),
    "power-always": (False, True),
}
MAY_BE_LOST = {Opcode.EXECUTE, Opcode.EXECUTE_CLAIMED, Opcode.RENEW, Opcode.BARRIER}
MUTANTS = ("claims-are-lazy", "boot-id-unseen")
CLAIMS_SHARE = 0.04  # of the calls just before the failure
SLACK_S = 0.1  # allowed on top of the sync interval, for one timer tick and the flush
SECOND_SEED_OFFSET = 1_000_000_000  # keeps the second group from repeating the first group's random draws
ALONE_S = 8.0  # how long two of the three nodes try to elect a leader
GROUP_S = 20.0


class Missing(Exception):
    """More was lost than the sync mode allows."""


@dataclass(slots=True, kw_only=True)
class StateAtFailure:
    """The first group's state at the failure.

    `committed` maps each index to its raw entry, and `applied_s` to the time at which it was first applied.
    """

    ended_s: float
    interval_s: float
    committed: dict[int, bytes]
    applied_s: dict[int, float] = field(default_factory=dict)
    votes: dict[str, tuple[int, str | None]] = field(default_factory=dict)


@patch(
    "quorate.consensus.replica.snapshot_job.REPLAY_BYTES", 1 << 40
)  # the checkers need the whole log after a restart
def play(how: str, seed: int) -> int:
    """Run one seed and return the number of lost committed entries. Raises `Missing` or `Violation`."""
    interval, power = MODES[how]
    rng = Random(f"power {seed}")
    plan = replace(
        draw_plan(seed),
        nodes=3,
        clients=6,
        think_s=rng.choice((0.01, 0.05)),
        usual_delay_s=(0.0003, 0.0015),
        snapshot_entries=100_000,
        interval=interval,
        kinds=(),
        faults=(),
        misconfigured_s=0.0,
    )
    first = Cluster(plan)
    at_failure = _work(first, rng)
    for node in first.nodes.values():
        at_failure.votes[node.name] = (node.storage.journal.getCurrentTerm(), node.storage.journal.getVotedForNodeId())
        node.state = State.DOWN
        node.disk.crash(power=power)
    second = Cluster(replace(plan, clients=0, seed=seed + SECOND_SEED_OFFSET))
    for name, node in second.nodes.items():
        node.disk = first.nodes[name].disk
        node.disk.wait = node.clock.wait
        node.boots += power
        node.may_have_lost_entries = power and interval
    *some, last = second.nodes.values()
    for node in some:
        _start(node, at_failure)
    second.timeline.run_until(ALONE_S)
    if (second.leader() is None) != (power and interval):
        raise Missing(f"two of three {'elect' if second.leader() else 'do not elect'} a leader")
    _start(last, at_failure)
    second.timeline.run_until(second.timeline.now_s + GROUP_S)
    second.heal()
    return _compare(how, at_failure, second)


def _work(cluster: Cluster, rng: Random) -> StateAtFailure:
    """Run a mixed workload, then mostly marks, since any command that syncs immediately also syncs earlier ones."""
    applied_s: dict[int, float] = {}
    original = cluster.checkers.applied

    def applied(node: SimNode, entry: bytes, term: int, found: Applied) -> None:
        applied_s.setdefault(node.replica.raft.library.last_applied + 1, node.clock.now_s())
        original(node, entry, term, found)

    cluster.checkers.applied = applied  # type: ignore[method-assign,assignment]
    for node in cluster.nodes.values():
        node.start()
    cluster.workload.start()
    cluster.timeline.run_until(rng.uniform(3.0, 6.0))
    cluster.workload.stop()
    timeline = cluster.timeline
    for _ in range(rng.randint(0, 80)):
        node = rng.choice(list(cluster.nodes.values()))
        keys = node.ledger.blocks.next_key
        if node.up and keys > 1:
            key = rng.randrange(1, keys)
            if rng.random() < CLAIMS_SHARE:
                cluster.workload.call(node, "claim", operations.claim([(key, 0)]), 2.0)
            else:
                cluster.workload.call(node, "execute", operations.execute([key]), 2.0)
        timeline.run_until(timeline.now_s + rng.uniform(0.001, 0.012))
    ahead = max(cluster.nodes.values(), key=lambda node: node.replica.raft.library.commit_index)
    committed = _entries(ahead, ahead.replica.raft.library.commit_index)
    return StateAtFailure(
        ended_s=timeline.now_s, interval_s=cluster.config.sync_interval_s, committed=committed, applied_s=applied_s
    )


def _start(node: SimNode, at_failure: StateAtFailure) -> None:
    node.start()
    journal = node.storage.journal
    found = journal.getCurrentTerm(), journal.getVotedForNodeId()
    if found != at_failure.votes[node.name]:
        raise Missing(f"{node.name} voted {at_failure.votes[node.name]} and remembers {found}")


def _entries(node: SimNode, until: int) -> dict[int, bytes]:
    journal: Any = node.storage.journal
    return {index: command for command, index, _ in journal[:] if index <= until}


def _compare(how: str, at_failure: StateAtFailure, second: Cluster) -> int:
    leader = second.leader()
    assert leader is not None
    kept = _entries(leader, leader.replica.raft.library.commit_index)
    lost = [index for index, entry in sorted(at_failure.committed.items()) if kept.get(index) != entry]
    if not lost:
        return 0
    if how != "power-interval":
        raise Missing(f"{len(lost)} committed entries are gone, the first is {lost[0]}")
    if lost != [index for index in sorted(at_failure.committed) if index >= lost[0]]:
        raise Missing(f"entries are gone out of the middle: {lost[:20]}")
    for index in lost:
        opcodes = {command[0] for command in decode_entry(at_failure.committed[index][2:]).commands}
        if not opcodes <= MAY_BE_LOST:
            raise Missing(f"entry {index} is gone, and it has commands {opcodes - MAY_BE_LOST}")
        ago_s = at_failure.ended_s - at_failure.applied_s.get(index, at_failure.ended_s)
        if ago_s > at_failure.interval_s + SLACK_S:
            raise Missing(f"entry {index} is gone, and it was committed {ago_s:.3f} s before the end")
    return len(lost)


def _apply_mutant(mutant: str) -> None:
    """Apply a mutant for the rest of this process."""
    if mutant == "claims-are-lazy":
        group_commit.LAZY_SYNC_OPCODES = group_commit.LAZY_SYNC_OPCODES | {Opcode.CLAIM}
    else:
        node_module.open_storage = partial(_open_ignoring_boot_id, node_module.__dict__["open_storage"])  # type: ignore[attr-defined]


def _open_ignoring_boot_id(opened: Callable[..., Storage], *arguments: Any, boot_id: str, **options: Any) -> Storage:
    return opened(*arguments, boot_id="always the same", **options)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.power", description=__doc__)
    parser.add_argument("--how", choices=sorted(MODES), default="power-interval")
    parser.add_argument("--seed", type=int, help="one seed")
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument("--mutant", choices=MUTANTS)
    arguments = parser.parse_args()
    if arguments.mutant:
        _apply_mutant(arguments.mutant)
    seeds = [arguments.seed] if arguments.seed is not None else range(arguments.seeds)
    lost = 0
    for seed in seeds:
        try:
            lost += play(arguments.how, seed)
        except Exception as error:
            print(f"{arguments.how}, seed {seed}: {type(error).__name__}: {error}")
            return 1
    print(f"{arguments.how}: {len(seeds)} seeds, {lost} committed entries gone")
    return 0


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # as in __main__.py
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "tests.simulation.power", *sys.argv[1:]])
    sys.exit(main())
