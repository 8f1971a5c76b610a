"""Locates the crash points of `tests/matrix/points.py` in the simulation, so that a `Trap` can inject a fault there.

The simulation reports each event and instruction of `TaskLife` before it takes effect, and each `Moment`.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.lifecycle.events import (
    CheckAnswered,
    ClaimAnswered,
    DoubtAnswered,
    FailAnswered,
    MarkAnswered,
    RecordsArrived,
    WriteAcked,
)
from quorate.cluster.node.lifecycle.instructions import (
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
from quorate.cluster.node.lifecycle.live_task import State
from quorate.consensus import ClaimKind

if TYPE_CHECKING:
    from tests.dispatch.node import Node

Site = Callable[["Node", Any], bool]


class Moment(enum.Enum):
    SUBMITTING = enum.auto()
    SUBMITTED = enum.auto()
    STARTED = enum.auto()
    BEFORE_EFFECT = enum.auto()
    AFTER_EFFECT = enum.auto()
    CHECKING = enum.auto()
    MARK_SENT = enum.auto()
    ALL_COMMITTED = enum.auto()
    DUE = enum.auto()
    LEAVING_TIER = enum.auto()


def _at(moment: Moment) -> Site:
    return lambda node, step: step is moment


def _before(*kinds: type) -> Site:
    return lambda node, step: isinstance(step, kinds)


def _stored(state: State) -> Site:
    return lambda node, step: isinstance(step, WriteAcked) and node.life.state(step.keys[0]) is state


def _recovered(node: Node, step: object) -> bool:
    return isinstance(step, ClaimAnswered) and any(each.kind is ClaimKind.RECOVER for each in step.answers)


def _given_back_in_doubt(node: Node, step: object) -> bool:
    return isinstance(step, GiveBack) and bool(node.keys.in_doubt())


SITES: dict[str, Site] = {
    "reserved": _at(Moment.SUBMITTING),
    "before-produce": _at(Moment.SUBMITTING),
    "after-ack": _at(Moment.SUBMITTED),
    "delivered": _before(RecordsArrived),
    "before-claim": _before(Claim),
    "after-claim": _before(ClaimAnswered),
    "before-run": _before(Run),
    "begun": _at(Moment.STARTED),
    "in-effect": _at(Moment.BEFORE_EFFECT),
    "after-effect": _at(Moment.AFTER_EFFECT),
    "after-outcome": _before(StoreResults),
    "after-result": _before(MarkClaimed, MarkUnclaimed),
    "mark-sent": _at(Moment.MARK_SENT),
    "mark-committed": _before(MarkAnswered),
    "before-offset": _before(Complete),
    "after-offset": _at(Moment.ALL_COMMITTED),
    "before-retry": _before(StoreRetry),
    "after-retry": _stored(State.STORING_RETRY),
    "after-fail": _before(FailAnswered),
    "retry-due": _at(Moment.DUE),
    "retry-moved": _at(Moment.LEAVING_TIER),
    "check-asked": _at(Moment.CHECKING),
    "check-answered": _before(CheckAnswered),
    "recovery-claimed": _recovered,
    "recovery-asked": _at(Moment.CHECKING),
    "recovery-answered": _before(CheckAnswered),
    "before-dead": _before(StoreDead),
    "after-dead": _stored(State.STORING_DEAD),
    "before-doubt": _before(Doubt),
    "after-doubt": _before(DoubtAnswered),
    "given-back": _given_back_in_doubt,
}
