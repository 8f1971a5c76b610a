"""Which faults strike when: a pure function of a seed, a length and the size of the cluster.

Faults come one after the other, each with an end, and with a calm between them that is often shorter than a recovery. A plan deals from a
shuffled deck of all kinds, so that a short one has many of them and a long one has all. What a kind does is no matter of the plan: it asks
whom it hits and for how long, and `faults.py` carries it out. During some faults an operator is at work too.
"""

from __future__ import annotations

import enum
import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

CALM_S = (0.5, 6.0)  # often shorter than a takeover
FIRST_AFTER_S = 1.0
RESTART_S = 15.0  # about what one node takes to let its slow tasks end, and to start again


class Target(enum.Enum):
    """Whom a kind of fault hits."""

    NODE = "a node"
    LEADER = "the leader"  # whoever leads when the fault begins
    MAJORITY = "a majority"
    ALL_NODES = "all nodes"
    BROKER = "the broker"
    RELAY = "the relay of the outbox"


class Maintenance(enum.StrEnum):
    """What an operator does while a fault strikes."""

    MEMBERS = "a member is removed and added again"
    ROLL = "all nodes are restarted one by one"


# Of the faults that admit it. A rolling restart takes as long as five faults.
MAINTAINED = {Maintenance.MEMBERS: 0.25, Maintenance.ROLL: 0.06}


class Kind(Protocol):
    """What a plan must know of a kind of fault. `heals_s`: about what its end takes on a busy machine. `admits`: what may go on
    meanwhile."""

    @property
    def name(self) -> str: ...
    @property
    def target(self) -> Target: ...
    @property
    def lasts_s(self) -> tuple[float, float]: ...
    @property
    def heals_s(self) -> float: ...
    @property
    def admits(self) -> tuple[Maintenance, ...]: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Planned:
    """`places`: numbers of the nodes that it hits, from 0. Of the leader: who is taken for it when nobody leads. `maintained`: the
    number of the node with which the `maintenance` begins."""

    at_s: float
    kind: str
    lasts_s: float
    places: tuple[int, ...]
    maintenance: Maintenance | None = None
    maintained: int = 0


def plan_faults(kinds: Sequence[Kind], *, seed: int, length_s: float, nodes: int) -> list[Planned]:
    """At least one fault; all have ended about `length_s` after the start."""
    rng = random.Random(seed)
    planned: list[Planned] = []
    deck: list[Kind] = []
    at_s = min(FIRST_AFTER_S, length_s / 2)
    while at_s < length_s:
        deck = deck or rng.sample(kinds, len(kinds))
        kind = deck.pop()
        lasts_s, places = rng.uniform(*kind.lasts_s), _places(kind.target, rng, nodes)
        if planned and at_s + lasts_s > length_s:
            break
        maintenance = _maintenance(kind, rng, nodes, left_s=length_s - at_s - lasts_s)
        planned.append(
            Planned(
                at_s=round(at_s, 3),
                kind=kind.name,
                lasts_s=round(min(lasts_s, length_s), 3),
                places=places,
                maintenance=maintenance,
                maintained=rng.randrange(nodes),
            )
        )
        at_s += lasts_s + kind.heals_s + rng.uniform(*CALM_S)
        if maintenance is Maintenance.ROLL:
            at_s += nodes * RESTART_S
    return planned


def _maintenance(kind: Kind, rng: random.Random, nodes: int, *, left_s: float) -> Maintenance | None:
    fits = {Maintenance.MEMBERS: nodes > 1, Maintenance.ROLL: left_s >= nodes * RESTART_S}
    return next((one for one in kind.admits if fits[one] and rng.random() < MAINTAINED[one]), None)


def _places(target: Target, rng: random.Random, nodes: int) -> tuple[int, ...]:
    match target:
        case Target.NODE | Target.LEADER:
            return (rng.randrange(nodes),)
        case Target.MAJORITY:
            return tuple(sorted(rng.sample(range(nodes), nodes // 2 + 1)))
        case Target.ALL_NODES:
            return tuple(range(nodes))
        case Target.BROKER | Target.RELAY:
            return ()
