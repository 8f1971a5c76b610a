"""Maps each crash point of the failure matrix to a step in the simulation of `tests/claims`."""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from quorate.cluster.engine.life.claimed_task import State
from quorate.cluster.engine.life.events import (
    CheckAnswered,
    ClaimAnswered,
    DoubtAnswered,
    FailAnswered,
    MarkAnswered,
    WriteAcked,
)
from quorate.cluster.engine.life.instructions import (
    Claim,
    Complete,
    Doubt,
    GiveBack,
    MarkClaimed,
    MarkUnclaimed,
    Run,
    StoreDead,
    StoreResults,
    StoreRetry,
)
from quorate.consensus import ClaimKind
from tests.claims.node import SimNode

KEY: Final = 1


class Site(enum.Enum):
    TAKEN = "a node has taken the submit"
    ACKNOWLEDGED = "Kafka has the task"
    READ = "a record is read"
    EVENT = "the core hears an event"
    INSTRUCTION = "an instruction is carried out"
    BEGUN = "a run has begun"
    EFFECT = "the effect happens"
    CHECKED = "a check is asked"
    COMMIT = "offsets are committed"
    DELAYER = "a delayed record is moved to the task topic"


@dataclass(frozen=True, slots=True, kw_only=True)
class Where:
    site: Site
    is_after: bool = False
    fits: Callable[..., bool] = lambda node, *about: True


def _of(*kinds: type[object]) -> Callable[..., bool]:
    return lambda node, about: isinstance(about, kinds)


def _kept(state: State) -> Callable[..., bool]:
    return lambda node, about: isinstance(about, WriteAcked) and node.core.state(KEY) is state


def _recovered(node: SimNode, event: Any) -> bool:
    return isinstance(event, ClaimAnswered) and any(each.kind is ClaimKind.RECOVER for each in event.answers)


def _given_back_in_doubt(node: SimNode, instruction: object) -> bool:
    return isinstance(instruction, GiveBack) and KEY in node.world.ledger.machine.claims.in_doubt()


def _all_committed(node: SimNode) -> bool:
    [partition] = node.world.kafka.partitions
    return partition.committed > 0 and KEY in node.world.ledger.machine.executed


def _on_event(fits: Callable[..., bool]) -> Where:
    return Where(site=Site.EVENT, fits=fits)


def _on_instruction(*kinds: type[object], is_after: bool = False) -> Where:
    return Where(site=Site.INSTRUCTION, fits=_of(*kinds), is_after=is_after)


SITES: Final = {
    "reserved": Where(site=Site.TAKEN),
    "before-produce": Where(site=Site.TAKEN),
    "after-ack": Where(site=Site.ACKNOWLEDGED),
    "delivered": Where(site=Site.READ),
    "before-claim": _on_instruction(Claim),
    "after-claim": _on_event(_of(ClaimAnswered)),
    "before-run": _on_instruction(Run),
    "begun": Where(site=Site.BEGUN, is_after=True),
    "in-effect": Where(site=Site.EFFECT),
    "after-effect": Where(site=Site.EFFECT, is_after=True),
    "after-outcome": _on_instruction(StoreResults),
    "after-result": _on_instruction(MarkClaimed, MarkUnclaimed),
    "mark-sent": _on_instruction(MarkClaimed, MarkUnclaimed, is_after=True),
    "mark-committed": _on_event(_of(MarkAnswered)),
    "before-offset": _on_instruction(Complete),
    "after-offset": Where(site=Site.COMMIT, is_after=True, fits=_all_committed),
    "before-retry": _on_instruction(StoreRetry),
    "after-retry": _on_event(_kept(State.STORING_RETRY)),
    "after-fail": _on_event(_of(FailAnswered)),
    "retry-due": Where(site=Site.DELAYER),
    "retry-moved": Where(site=Site.DELAYER, is_after=True),
    "check-asked": Where(site=Site.CHECKED),
    "check-answered": _on_event(_of(CheckAnswered)),
    "recovery-claimed": _on_event(_recovered),
    "recovery-asked": Where(site=Site.CHECKED),
    "recovery-answered": _on_event(_of(CheckAnswered)),
    "before-dead": _on_instruction(StoreDead),
    "after-dead": _on_event(_kept(State.STORING_DEAD)),
    "before-doubt": _on_instruction(Doubt),
    "after-doubt": _on_event(_of(DoubtAnswered)),
    "given-back": Where(site=Site.INSTRUCTION, is_after=True, fits=_given_back_in_doubt),
}
