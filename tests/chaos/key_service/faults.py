"""Seeded fault plans for real `KeyService` processes, and the driver that applies them.

Faults have a start and an end, and may overlap. The desired state follows from the active faults: a node is down if any
fault kills it, and a link is cut if any fault cuts it. The driver reconciles the actual state with the desired one, so
healing is simply the state without faults.
"""

from __future__ import annotations

import enum
import random
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from quorate.cluster.chaos.injection.proxy import PASS, Pair, Proxy, Rule

LEADER: Final = -1  # as a node index: the leader at the time the fault starts
PAUSE_S: Final = (0.2, 60.0)
DOWN_S: Final = (0.1, 3.0)
CUT_S: Final = (0.3, 4.0)


class Node(Protocol):
    """A process that faults can affect. The methods are idempotent."""

    def kill(self) -> None: ...
    def start(self) -> None: ...
    def pause(self) -> None: ...
    def resume(self) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Kill:
    """SIGKILL, and a start when the fault ends."""

    node_indexes: tuple[int, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """SIGSTOP, and SIGCONT when the fault ends."""

    node_index: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Isolate:
    """Cut the node's incoming traffic (`inward`), its outgoing traffic (`outward`), or both."""

    node_index: int
    inward: bool = True
    outward: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class Split:
    """Partition the network into `node_indexes` and the other nodes."""

    node_indexes: tuple[int, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Slow:
    """Delay all traffic to and from the node."""

    node_index: int
    rule: Rule


@dataclass(frozen=True, slots=True, kw_only=True)
class Reset:
    """Reset the node's TCP connections once."""

    node_index: int


Fault = Kill | Pause | Isolate | Split | Slow | Reset


@dataclass(frozen=True, slots=True, kw_only=True)
class Planned:
    fault: Fault
    at_s: float
    lasts_s: float


class Kind(enum.Enum):
    KILL = "kill"
    KILL_MAJORITY = "kill majority"
    KILL_ALL = "kill all"
    PAUSE = "pause"
    ISOLATE = "isolate"
    SPLIT = "split"
    SLOW = "slow"
    RESET = "reset"


# Fault kinds are drawn from this deck without replacement, so that even a short plan has every kind.
DECK = (Kind.KILL, Kind.KILL, Kind.PAUSE, Kind.PAUSE, Kind.ISOLATE, Kind.ISOLATE, *Kind)


def plan(seed: int, *, nodes: int, duration_s: float, every_s: float = 1.2, pause_s_max: float = 4.0) -> list[Planned]:
    """Plan one fault per `every_s` on average, all ending within `duration_s`. Half of them target the leader."""
    rng = random.Random(seed)
    planned: list[Planned] = []
    deck: list[Kind] = []
    at_s = rng.uniform(0, every_s)
    while at_s < duration_s:
        deck = deck or rng.sample(DECK, len(DECK))
        fault, lasts_s = _draw(deck.pop(), rng, nodes, pause_s_max)
        planned.append(Planned(fault=fault, at_s=at_s, lasts_s=min(lasts_s, duration_s - at_s)))
        at_s += rng.uniform(0.2, 1.8) * every_s
    return planned


def _draw(kind: Kind, rng: random.Random, nodes: int, pause_s_max: float) -> tuple[Fault, float]:
    node_index = LEADER if rng.random() < 0.5 else rng.randrange(nodes)
    match kind:
        case Kind.KILL:
            return Kill(node_indexes=(node_index,)), rng.uniform(*DOWN_S)
        case Kind.KILL_MAJORITY:
            return Kill(node_indexes=tuple(rng.sample(range(nodes), nodes // 2 + 1))), rng.uniform(*DOWN_S)
        case Kind.KILL_ALL:
            return Kill(node_indexes=tuple(range(nodes))), rng.uniform(*DOWN_S)
        case Kind.PAUSE:
            # Log-uniform, so pauses as long as an election (0.2 to 1 s) are as common as those as long as a lease (1 to
            # 5 s).
            return Pause(node_index=node_index), min(
                pause_s_max, PAUSE_S[0] * (PAUSE_S[1] / PAUSE_S[0]) ** rng.random()
            )
        case Kind.ISOLATE:
            inward, outward = rng.choice([(True, True), (True, False), (False, True)])
            return Isolate(node_index=node_index, inward=inward, outward=outward), rng.uniform(*CUT_S)
        case Kind.SPLIT:
            return Split(node_indexes=tuple(rng.sample(range(nodes), nodes // 2))), rng.uniform(*CUT_S)
        case Kind.SLOW:
            rule = Rule(
                delay_s=rng.choice([0.02, 0.1, 0.3]),
                jitter_s=rng.choice([0.0, 0.1]),
                bandwidth_bytes_s=rng.choice([None, 200_000]),
            )
            return Slow(node_index=node_index, rule=rule), rng.uniform(*CUT_S)
        case Kind.RESET:
            return Reset(node_index=node_index), 0.0


def rules_of(faults: Iterable[Fault], nodes: Sequence[str]) -> dict[Pair, Rule]:
    """Return the proxy rule of every directed pair under these faults. LEADER must already be resolved."""
    active = list(faults)
    return {(a, b): _rule(active, nodes.index(a), nodes.index(b)) for a in nodes for b in nodes if a != b}


def _rule(faults: Sequence[Fault], sender: int, receiver: int) -> Rule:
    rule = PASS
    for fault in faults:
        match fault:
            case Isolate(node_index=node_index, inward=inward, outward=outward):
                if (node_index == receiver and inward) or (node_index == sender and outward):
                    return Rule(cut=True)
            case Split(node_indexes=node_indexes):
                if (sender in node_indexes) != (receiver in node_indexes):
                    return Rule(cut=True)
            case Slow(node_index=node_index, rule=slow) if node_index in (sender, receiver):
                rule = slow
            case _:
                pass
    return rule


@dataclass(slots=True, kw_only=True)
class FaultDriver:
    """Applies a plan. `addresses` parallels `nodes`, `leader()` returns an index or None; `log` lists faults."""

    nodes: Sequence[Node]
    addresses: Sequence[str]
    proxy: Proxy
    leader: Callable[[], int | None]
    clock: Callable[[], float] = time.monotonic
    log: list[str] = field(default_factory=list)
    _down: set[int] = field(default_factory=set)
    _paused: set[int] = field(default_factory=set)
    _rules: dict[Pair, Rule] = field(default_factory=dict)

    def run(self, faults: Sequence[Planned], *, stop: threading.Event | None = None) -> None:
        """Apply the plan, or its start if `stop` is set early. Always heals the group before returning."""
        stop = stop or threading.Event()
        began = self.clock()
        waiting = sorted(faults, key=lambda planned: planned.at_s, reverse=True)
        active: list[tuple[float, Fault]] = []
        try:
            while (waiting or active) and not stop.is_set():
                now_s = self.clock() - began
                while waiting and waiting[-1].at_s <= now_s:
                    planned = waiting.pop()
                    active.append((planned.at_s + planned.lasts_s, self._resolve_leader(planned.fault)))
                    self.log.append(f"{now_s:7.3f} s, for {planned.lasts_s:.3f} s: {active[-1][1]}")
                    self._start(active[-1][1])
                active = [one for one in active if one[0] > now_s]
                self._reconcile([fault for _, fault in active])
                moments = [end for end, _ in active] + [planned.at_s for planned in waiting[-1:]]
                if moments:
                    stop.wait(max(0.0, min(moments) - (self.clock() - began)))
        finally:
            self.log.append(f"{self.clock() - began:7.3f} s: healed")
            self._reconcile([])

    def _resolve_leader(self, fault: Fault) -> Fault:
        """Replace LEADER with the current leader, or with the first node if there is none."""
        leader = self.leader() or 0
        match fault:
            case Kill(node_indexes=node_indexes):
                return Kill(
                    node_indexes=tuple(leader if node_index == LEADER else node_index for node_index in node_indexes)
                )
            case Pause(node_index=node_index):
                return Pause(node_index=leader if node_index == LEADER else node_index)
            case Isolate(node_index=node_index, inward=inward, outward=outward):
                return Isolate(
                    node_index=leader if node_index == LEADER else node_index, inward=inward, outward=outward
                )
            case Slow(node_index=node_index, rule=rule):
                return Slow(node_index=leader if node_index == LEADER else node_index, rule=rule)
            case Reset(node_index=node_index):
                return Reset(node_index=leader if node_index == LEADER else node_index)
            case Split():
                return fault

    def _start(self, fault: Fault) -> None:
        """Apply the one-time effect of a fault that is starting."""
        if isinstance(fault, Reset):
            for other in self.addresses:
                self.proxy.reset(self.addresses[fault.node_index], other)

    def _reconcile(self, faults: Sequence[Fault]) -> None:
        rules = rules_of(faults, self.addresses)
        changed = {pair: rule for pair, rule in rules.items() if self._rules.get(pair, PASS) != rule}
        if changed:
            self.proxy.set_rules(changed)
        self._rules = rules
        down = {node_index for fault in faults if isinstance(fault, Kill) for node_index in fault.node_indexes}
        paused = {fault.node_index for fault in faults if isinstance(fault, Pause)} - down
        self._apply(self._paused - paused - down, lambda node: node.resume())
        self._apply(down - self._down, lambda node: node.kill())
        self._apply(self._down - down, lambda node: node.start())
        self._apply(paused - self._paused, lambda node: node.pause())
        self._down, self._paused = down, paused

    def _apply(self, node_indexes: Iterable[int], act: Callable[[Node], None]) -> None:
        for node_index in sorted(node_indexes):
            act(self.nodes[node_index])
