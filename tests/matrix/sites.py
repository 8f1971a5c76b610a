"""Where in the simulated cluster each point lies: before or after which step of whom."""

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
from tests.claims.node import Life

KEY: Final = 1


class Site(enum.Enum):
    TAKEN = "a node has taken the submit"
    ACKNOWLEDGED = "Kafka has the task"
    READ = "a record is read"
    HEARS = "the core hears an event"
    WANTS = "an instruction is carried out"
    BEGUN = "a run has begun"
    EFFECT = "the effect happens"
    CHECKED = "a check is asked"
    COMMIT = "offsets are committed"
    DELAYER = "a delayed record is moved to the task topic"


@dataclass(frozen=True, slots=True, kw_only=True)
class Where:
    site: Site
    is_after: bool = False
    fits: Callable[..., bool] = lambda life, *about: True


def _of(*kinds: type[object]) -> Callable[..., bool]:
    return lambda life, about: isinstance(about, kinds)


def _kept(state: State) -> Callable[..., bool]:
    return lambda life, about: isinstance(about, WriteAcked) and life.core.state(KEY) is state


def _recovered(life: Life, event: Any) -> bool:
    return isinstance(event, ClaimAnswered) and any(each.kind is ClaimKind.RECOVER for each in event.answers)


def _given_back_in_doubt(life: Life, instruction: object) -> bool:
    return isinstance(instruction, GiveBack) and KEY in life.world.ledger.machine.claims.in_doubt()


def _all_committed(life: Life) -> bool:
    [partition] = life.world.kafka.partitions
    return partition.committed > 0 and KEY in life.world.ledger.machine.executed


def _hears(fits: Callable[..., bool]) -> Where:
    return Where(site=Site.HEARS, fits=fits)


def _wants(*kinds: type[object], is_after: bool = False) -> Where:
    return Where(site=Site.WANTS, fits=_of(*kinds), is_after=is_after)


SITES: Final = {
    "reserved": Where(site=Site.TAKEN),
    "before-produce": Where(site=Site.TAKEN),
    "after-ack": Where(site=Site.ACKNOWLEDGED),
    "delivered": Where(site=Site.READ),
    "before-claim": _wants(Claim),
    "after-claim": _hears(_of(ClaimAnswered)),
    "before-run": _wants(Run),
    "begun": Where(site=Site.BEGUN, is_after=True),
    "in-effect": Where(site=Site.EFFECT),
    "after-effect": Where(site=Site.EFFECT, is_after=True),
    "after-outcome": _wants(StoreResults),
    "after-result": _wants(MarkClaimed, MarkUnclaimed),
    "mark-sent": _wants(MarkClaimed, MarkUnclaimed, is_after=True),
    "mark-committed": _hears(_of(MarkAnswered)),
    "before-offset": _wants(Complete),
    "after-offset": Where(site=Site.COMMIT, is_after=True, fits=_all_committed),
    "before-retry": _wants(StoreRetry),
    "after-retry": _hears(_kept(State.STORING_RETRY)),
    "after-fail": _hears(_of(FailAnswered)),
    "retry-due": Where(site=Site.DELAYER),
    "retry-moved": Where(site=Site.DELAYER, is_after=True),
    "check-asked": Where(site=Site.CHECKED),
    "check-answered": _hears(_of(CheckAnswered)),
    "recovery-claimed": _hears(_recovered),
    "recovery-asked": Where(site=Site.CHECKED),
    "recovery-answered": _hears(_of(CheckAnswered)),
    "before-dead": _wants(StoreDead),
    "after-dead": _hears(_kept(State.STORING_DEAD)),
    "before-doubt": _wants(Doubt),
    "after-doubt": _hears(_of(DoubtAnswered)),
    "given-back": Where(site=Site.WANTS, is_after=True, fits=_given_back_in_doubt),
}
