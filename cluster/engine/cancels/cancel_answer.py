"""What is true of a task that is cancelled, when all nodes have looked or the time is over (pure).

executed, cancelled                  -> cancelled; had it begun when it became unwanted, the node is named
executed otherwise                   -> too late
begun, its session is open           -> running: that node ends it, and no other marks it
claimed, its session is open         -> running
in doubt                             -> in doubt: an operator decides; if he says "retry", it is dropped
claimed, its session is closed       -> unsure: it is called off when another node takes it over
nothing of all this, all have looked -> it may be marked as cancelled, by majority
                     some have not   -> unsure: one of those may run it
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Protocol

from quorate.cluster.engine.tables.cancels import CancelsState
from quorate.cluster.values.task import Cancellation, CancelState
from quorate.consensus import Claim, ClaimState, Outcome


class Whose(Protocol):
    def __call__(self, session: int) -> tuple[str, bool]:
        """The name of its node, and whether it is open."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Known:
    """Of one key: how it ended, if it did, and what the ledger knows of its claims. `high_water`: all keys below were handed out."""

    key: int
    outcome: Outcome | None
    claim: Claim | None
    high_water: int

    @property
    def attempt(self) -> int:
        """The last one that was given out, as far as it is still known; 0: none."""
        return 0 if self.claim is None else self.claim.attempt


def silent(state: CancelsState, number: int, open_sessions: Collection[int]) -> list[int]:
    """Sessions that have not looked at the change with this number."""
    return [session for session in open_sessions if state.looked.get(session, 0) < number]


def may_be_marked(known: Known, begun: Mapping[int, int], whose: Whose) -> bool:
    """All open sessions have looked: it runs nowhere, and only an earlier attempt may have had an effect."""
    if known.outcome is not None or known.key >= known.high_water:
        return False
    if known.claim is not None and (known.claim.standing() or known.key in begun):
        return False  # begun and claimed: the next claim calls it off, after its check if it has one
    session = begun.get(known.key)
    return session is None or not whose(session)[1]


def verdict(
    known: Known, begun: Mapping[int, int], whose: Whose, *, silent_nodes: Collection[str], attempt: int
) -> Cancellation:
    """`attempt`: the last one that it had before, 0 if there was none."""
    key, claim = known.key, known.claim
    node, is_open = whose(begun[key]) if key in begun else ("", False)
    no_word = (
        f"no reply from {', '.join(sorted(silent_nodes))}, where the task may be running; no other node will start it"
    )
    if known.outcome is Outcome.CANCELLED and silent_nodes:
        return Cancellation(key=key, state=CancelState.UNSURE, why=no_word)
    if known.outcome is Outcome.CANCELLED:
        return Cancellation(key=key, state=CancelState.CANCELLED, node=node or None, attempt=attempt)
    if known.outcome is not None:
        return Cancellation(
            key=key, state=CancelState.TOO_LATE, why=f"the task has already finished as {known.outcome}"
        )
    if known.key >= known.high_water:
        return Cancellation(key=key, state=CancelState.UNKNOWN, why="this key was never issued")
    if claim is not None and claim.standing():
        node, is_open = whose(claim.session)
    if claim is not None and claim.state is ClaimState.IN_DOUBT:
        why = "it is unknown whether the task took effect; see `quorate doubt list`"
        return Cancellation(key=key, state=CancelState.IN_DOUBT, node=node or None, why=why)
    if is_open:
        return Cancellation(key=key, state=CancelState.RUNNING, node=node or None, attempt=attempt)
    if silent_nodes:
        return Cancellation(key=key, state=CancelState.UNSURE, why=no_word)
    why = f"the task was started on {node or 'a node'}, which is gone; the node that takes it over will cancel it"
    return Cancellation(key=key, state=CancelState.UNSURE, node=node or None, why=why, attempt=attempt)
