"""Plans the faults of a chaos run, as a pure function of the seed, the duration and the cluster size.

Faults never overlap, but the pause between them is often shorter than a recovery. Kinds are drawn from a shuffled deck,
so a short plan has many different kinds and a long one has all. The plan chooses only targets, times and concurrent
maintenance; `faults.py` injects the faults.
"""

from __future__ import annotations

import enum
import random
from collections.abc import Sequence
from dataclasses import dataclass

GAP_S = (0.5, 6.0)  # range of the pause between two faults, often shorter than the cluster's recovery
FIRST_AFTER_S = 1.0
# The duration of most faults: shorter or longer than a Raft election and Kafka's session timeout (6 s).
PAUSED_S = (0.5, 10.0)
RESTART_S = 15.0  # approximate time for one node to finish its slow tasks and restart


class Target(enum.Enum):
    """The part of the cluster that a kind of fault affects."""

    NODE = "a node"
    LEADER = "the leader"  # the leader at the start of the fault
    MAJORITY = "a majority"
    ALL_NODES = "all nodes"
    BROKER = "the broker"
    RELAY = "the relay of the outbox"  # the process that submits the tasks stored in a database's outbox table
    NEW_NODE = "a new node"
    REMOTE_WORKER = "a remote worker"  # the one that runs the most tasks at the start of the fault
    HOST = "the host of a remote worker"  # the node that this worker is connected to


class Maintenance(enum.StrEnum):
    """An operator action that runs during a fault."""

    MEMBERS = "a member is removed and added again"
    ROLL = "all nodes are restarted one by one"


NO_RESTARTS = (Maintenance.MEMBERS,)  # only membership changes, for faults that a restart of the node would undo
# The probability of each action during a fault that allows it. A rolling restart takes as long as five faults.
MAINTENANCE_PROBABILITY = {Maintenance.MEMBERS: 0.25, Maintenance.ROLL: 0.06}


@dataclass(frozen=True, kw_only=True)
class Kind:
    """The properties of a kind of fault that the planner needs.

    Attributes:
        target: The part of the cluster from which the nodes are chosen.
        lasts_s: The minimum and maximum duration of the fault.
        recovery_s: Roughly how long ending the fault takes on a busy machine.
        allowed_maintenance: The operator actions that may run during the fault.
        is_one_machine: Whether the fault takes at most one node away, so that callers must still be served.
    """

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = PAUSED_S
    recovery_s: float = 0.5
    allowed_maintenance: tuple[Maintenance, ...] = NO_RESTARTS
    is_one_machine: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedFault:
    """One planned fault.

    `places` holds the zero-based indexes of the affected nodes. For a fault of the leader, it is the fallback if there
    is no leader. `maintained` is the index of the node with which `maintenance` starts.
    """

    at_s: float
    kind: str
    lasts_s: float
    places: tuple[int, ...]
    maintenance: Maintenance | None = None
    maintained: int = 0


def plan_faults(kinds: Sequence[Kind], *, seed: int, length_s: float, nodes: int) -> list[PlannedFault]:
    """Return at least one fault. The last one ends about `length_s` after the start."""
    rng = random.Random(seed)
    planned: list[PlannedFault] = []
    deck: list[Kind] = []
    at_s = min(FIRST_AFTER_S, length_s / 2)
    while at_s < length_s:
        # Shuffle a new deck when the last one is used up.
        deck = deck or rng.sample(kinds, len(kinds))
        kind = deck.pop()
        lasts_s, places = rng.uniform(*kind.lasts_s), _choose_nodes(kind.target, rng, nodes)
        if planned and at_s + lasts_s > length_s:
            break
        maintenance = _choose_maintenance(kind, rng, nodes, left_s=length_s - at_s - lasts_s)
        planned.append(
            PlannedFault(
                at_s=round(at_s, 3),
                kind=kind.name,
                lasts_s=round(min(lasts_s, length_s), 3),
                places=places,
                maintenance=maintenance,
                maintained=rng.randrange(nodes),
            )
        )
        at_s += lasts_s + kind.recovery_s + rng.uniform(*GAP_S)
        if maintenance is Maintenance.ROLL:
            at_s += nodes * RESTART_S
    return planned


def _choose_maintenance(kind: Kind, rng: random.Random, nodes: int, *, left_s: float) -> Maintenance | None:
    """Draw at most one action that the fault allows and that is possible in the `left_s` seconds left."""
    fits = {Maintenance.MEMBERS: nodes > 1, Maintenance.ROLL: left_s >= nodes * RESTART_S}
    possible = (action for action in kind.allowed_maintenance if fits[action])
    return next((action for action in possible if rng.random() < MAINTENANCE_PROBABILITY[action]), None)


def _choose_nodes(target: Target, rng: random.Random, nodes: int) -> tuple[int, ...]:
    """Return the indexes of the nodes that a fault with this target affects."""
    match target:
        case Target.NODE | Target.LEADER:
            return (rng.randrange(nodes),)
        case Target.MAJORITY:
            return tuple(sorted(rng.sample(range(nodes), nodes // 2 + 1)))
        case Target.ALL_NODES:
            return tuple(range(nodes))
        case Target.BROKER | Target.RELAY | Target.NEW_NODE | Target.REMOTE_WORKER | Target.HOST:
            return ()
