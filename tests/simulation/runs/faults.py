"""The fault plan of a simulation run, drawn from its seed before the run starts.

The plan lists every fault, so a failing run can be shrunk by removing entries. Each seed enables a random half of the
fault kinds, because enabling all would hide the interactions of a few. `injector.py` applies the faults.
"""

from __future__ import annotations

import enum
import math
from dataclasses import dataclass
from random import Random

RUN_S = 60.0
MEAN_GAP_S = 1.2
QUIET_START_S = 1.5  # time to elect a leader before the first fault
MISTAKES_MAX = 3  # of each kind in one run
MISCONFIGURED_SHARE = 0.3
INTERVAL_SHARE = 0.2
OLD_COPIES_SHARE = 0.3
LEADER = -1  # as a fault's node: the leader at the time the fault starts


class Kind(enum.Enum):
    LOSS = "loss"
    DELAY = "delay"
    DUPLICATE = "duplicate"
    REORDER = "reorder"
    NARROW = "narrow"  # little bandwidth
    CUT = "cut"  # one link, both ways
    ONE_WAY_CUT = "one-way cut"
    ISOLATE = "isolate"  # one node from all
    DEAF = "deaf"  # one node can send but not receive
    SPLIT = "split"  # two halves
    CHAIN = "chain"  # each node reaches its neighbours only
    RESET = "reset"
    POWER_CUT = "power cut"
    KILL = "kill"
    KILL_ALL = "kill all"
    CRASH_INSIDE = "crash inside"  # in the middle of a disk operation
    PAUSE = "pause"
    SLOW_CPU = "slow cpu"
    CLOCK_JUMP = "clock jump"
    SLOW_SYNC = "slow sync"
    DISK_FULL = "disk full"
    NO_DESCRIPTORS = "no descriptors"  # begins after a few more files have been opened
    IO_ERROR = "io error"
    BIT_ROT = "bit rot"
    WIPE = "wipe"  # the disk is replaced by an empty one
    SNAPSHOT = "snapshot"
    ADD_NODE = "add node"
    REMOVE_NODE = "remove node"
    STRAY_NODE = "stray node"  # a new node starts with any peers and is not set to join; it may be added later
    WRONG_PEERS = "wrong peers"  # a node restarts with other peers, and perhaps with an empty disk
    FOREIGN_NODE = "foreign node"  # an operator tries to add a node that has founded its own group


MISTAKES = (Kind.STRAY_NODE, Kind.WRONG_PEERS, Kind.FOREIGN_NODE)  # rarer than the other faults, and drawn separately
LIMITS = (Kind.NO_DESCRIPTORS,)  # likewise

WEIGHTS = {
    Kind.POWER_CUT: 3,
    Kind.KILL: 2,
    Kind.CRASH_INSIDE: 3,
    Kind.ISOLATE: 2,
    Kind.SNAPSHOT: 3,
    Kind.BIT_ROT: 0.5,
    Kind.IO_ERROR: 0.7,
    Kind.WIPE: 0.7,
    Kind.KILL_ALL: 0.5,
}  # the others: 1

LASTS_S = {  # lower and upper bound, drawn evenly on a logarithmic scale
    Kind.PAUSE: (0.2, 20.0),
    Kind.POWER_CUT: (0.05, 8.0),
    Kind.KILL: (0.05, 8.0),
    Kind.KILL_ALL: (0.05, 4.0),
    Kind.CRASH_INSIDE: (0.05, 4.0),
    Kind.IO_ERROR: (0.1, 3.0),
    Kind.BIT_ROT: (0.1, 3.0),
    Kind.WIPE: (0.1, 3.0),
    Kind.DISK_FULL: (0.2, 5.0),
    Kind.LOSS: (0.2, 6.0),
}
USUALLY_LASTS_S = (0.2, 8.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    """One timed fault.

    `node` and `other` are node indexes, modulo the cluster size; `node` may also be LEADER. `amount`, from 0 to 1, is
    the intensity, and `choice` selects a variant. Each kind interprets them in its own way.
    """

    at_s: float
    lasts_s: float
    kind: Kind
    node: int
    other: int
    amount: float
    choice: bool

    def __str__(self) -> str:
        node = "leader" if self.node == LEADER else str(self.node)
        return (
            f"{self.at_s:7.3f} s  {self.kind.value:<13} node {node:<6} other {self.other} for {self.lasts_s:6.3f} s "
            f"amount {self.amount:.3f} {'yes' if self.choice else 'no'}"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The configuration and faults of one run. Nodes, network and disks draw further random numbers as they run."""

    seed: int
    nodes: int
    clients: int
    think_s: float  # mean time between a client's calls
    usual_delay_s: tuple[float, float]
    snapshot_entries: int
    segment_bytes: int
    chunk_bytes: int  # snapshot chunk size; small, so that even a small snapshot needs several chunks
    interval: bool  # all nodes run with `--sync interval`
    kinds: tuple[Kind, ...]
    faults: tuple[Fault, ...]
    misconfigured_s: float = 0.0  # for so long after the start, one founder has other peers than the rest
    copied_s: float = 0.0  # when the disks are copied for `old_copies.py`; 0 means never


def draw_plan(seed: int, *, run_s: float = RUN_S) -> Plan:
    rng = Random(f"{seed}/plan")
    kinds = tuple(kind for kind in Kind if kind not in MISTAKES + LIMITS and rng.random() < 0.5) or (Kind.KILL,)
    if Kind.REMOVE_NODE in kinds and rng.random() < 0.5:  # runs that lose disks allow few removals
        kinds = tuple(kind for kind in kinds if kind not in (Kind.BIT_ROT, Kind.WIPE))
    nodes = rng.choice((3, 3, 3, 5, 5))
    weights = [WEIGHTS.get(kind, 1.0) for kind in kinds]
    faults = []
    at_s = QUIET_START_S
    while (at_s := at_s + rng.expovariate(1 / MEAN_GAP_S)) < run_s:
        kind = rng.choices(kinds, weights)[0]
        faults.append(_draw_fault(rng, kind, at_s, nodes, run_s))
    operator = Random(f"{seed}/mistakes")
    mistakes = tuple(kind for kind in MISTAKES if operator.random() < 0.5)
    for kind in mistakes:
        for _ in range(operator.randint(1, MISTAKES_MAX)):
            faults.append(_draw_fault(operator, kind, operator.uniform(0.0, run_s), nodes, run_s))
    machine = Random(f"{seed}/limits")
    limits = tuple(kind for kind in LIMITS if machine.random() < 0.5)
    for kind in limits:
        for _ in range(machine.randint(1, MISTAKES_MAX)):
            faults.append(_draw_fault(machine, kind, machine.uniform(0.0, run_s), nodes, run_s))
    slow_network = rng.random() < 0.25
    return Plan(
        seed=seed,
        nodes=nodes,
        clients=rng.choice((2, 4, 6)),
        think_s=rng.choice((0.06, 0.15, 0.4)),
        usual_delay_s=(0.01, 0.06) if slow_network else (0.0003, 0.0015),
        snapshot_entries=rng.choice((30, 100, 300)),
        chunk_bytes=rng.choice((500, 4000, 128 * 1024)),
        segment_bytes=rng.choice((16, 64, 256)) * 1024,
        interval=rng.random() < INTERVAL_SHARE,
        kinds=kinds + mistakes + limits,
        faults=tuple(sorted(faults, key=lambda fault: fault.at_s)),
        misconfigured_s=operator.uniform(1.0, 4.0) if operator.random() < MISCONFIGURED_SHARE else 0.0,
        copied_s=operator.uniform(QUIET_START_S, run_s) if operator.random() < OLD_COPIES_SHARE else 0.0,
    )


def _draw_fault(rng: Random, kind: Kind, at_s: float, nodes: int, run_s: float) -> Fault:
    low, high = LASTS_S.get(kind, USUALLY_LASTS_S)
    lasts_s = math.exp(rng.uniform(math.log(low), math.log(high)))
    node = LEADER if rng.random() < 0.4 else rng.randrange(nodes)
    other = rng.randrange(nodes)
    amount, choice = rng.random(), rng.random() < 0.5
    return Fault(
        at_s=at_s, lasts_s=min(lasts_s, run_s - at_s), kind=kind, node=node, other=other, amount=amount, choice=choice
    )
