"""Decides what to tell a caller who has cancelled a task.

A cancellation is first recorded as a numbered change in the *ledger*, the state that Raft replicates. Each node then
acknowledges it and reports whether it had started the task. The answer is decided when all nodes have acknowledged, or
when the wait has timed out. A node that has not acknowledged by then is *silent*.

The ledger knows a node by its *session*, a number that is *open* until the node stops or its lease expires. It knows a
task by its *key*, an integer ID. In this module, `started` maps a key to the session that had started the task.

The ledger may also have a *claim* on the task, which is one session's right to run it. A claim is *standing* while it
is held, or while it is *in doubt*, which means that nobody knows whether its run took effect. Finally, a task is
*marked* once the ledger has its outcome.

The answer depends on the task's state:

    marked as cancelled      -> cancelled, naming the node if the task had started; unsure while a node is silent
    marked otherwise         -> too late
    started, session open    -> running: that node stops the task, and no other node marks it
    claimed, session open    -> running
    in doubt                 -> in doubt: an operator decides; if the decision is to retry, the task does not run
    claimed, session closed  -> unsure: the node that takes the task over cancels it
    else, all acknowledged   -> the task may be marked as cancelled
    else, some nodes silent  -> unsure: one of those nodes may be running it
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Protocol

from quorate.cluster.engine.tables.cancels import CancelsState
from quorate.cluster.values.task import Cancellation, CancelState
from quorate.consensus import Claim, ClaimState, Outcome


class SessionLookup(Protocol):
    def __call__(self, session: int) -> tuple[str, bool]:
        """Return the name of the session's node, and whether the session is open."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerFacts:
    """The ledger's outcome and claim for one key, if any. No key from `high_water` on has been issued."""

    key: int
    outcome: Outcome | None
    claim: Claim | None
    high_water: int

    @property
    def attempt(self) -> int:
        """The latest attempt number that the ledger still knows, or 0."""
        return 0 if self.claim is None else self.claim.attempt


def silent(state: CancelsState, number: int, open_sessions: Collection[int]) -> list[int]:
    """Return the open sessions that have not acknowledged the change with this number."""
    return [session for session in open_sessions if state.acknowledged.get(session, 0) < number]


def may_be_marked(facts: LedgerFacts, started: Mapping[int, int], session_info: SessionLookup) -> bool:
    """Return whether a task may be marked as cancelled. Call this only after all open sessions have acknowledged.

    If true, the task is not running anywhere, and only an earlier attempt can have had an effect.
    """
    if facts.outcome is not None or facts.key >= facts.high_water:
        return False
    if facts.claim is not None and (facts.claim.standing() or facts.key in started):
        return False  # the next node to claim the task cancels it, after checking for its effect if it can
    session = started.get(facts.key)
    if session is None:
        return True
    _, is_open = session_info(session)
    return not is_open


def decide_answer(
    facts: LedgerFacts,
    started: Mapping[int, int],
    session_info: SessionLookup,
    *,
    silent_nodes: Collection[str],
    attempt: int,
) -> Cancellation:
    """Return the answer for the caller. `attempt` is the task's last attempt before the cancellation, or 0."""
    key, claim = facts.key, facts.claim
    node, is_open = session_info(started[key]) if key in started else ("", False)
    no_reply = (
        f"no reply from {', '.join(sorted(silent_nodes))}, where the task may be running; no other node will start it"
    )
    if facts.outcome is Outcome.CANCELLED and silent_nodes:
        return Cancellation(key=key, state=CancelState.UNSURE, why=no_reply)
    if facts.outcome is Outcome.CANCELLED:
        return Cancellation(key=key, state=CancelState.CANCELLED, node=node or None, attempt=attempt)
    if facts.outcome is not None:
        return Cancellation(
            key=key, state=CancelState.TOO_LATE, why=f"the task has already finished as {facts.outcome}"
        )
    if facts.key >= facts.high_water:
        return Cancellation(key=key, state=CancelState.UNKNOWN, why="this key was never issued")
    if claim is not None and claim.standing():
        node, is_open = session_info(claim.session)
    if claim is not None and claim.state is ClaimState.IN_DOUBT:
        why = "it is unknown whether the task took effect; see `quorate doubt list`"
        return Cancellation(key=key, state=CancelState.IN_DOUBT, node=node or None, why=why)
    if is_open:
        return Cancellation(key=key, state=CancelState.RUNNING, node=node or None, attempt=attempt)
    if silent_nodes:
        return Cancellation(key=key, state=CancelState.UNSURE, why=no_reply)
    why = f"the task was started on {node or 'a node'}, which is gone; the node that takes it over will cancel it"
    return Cancellation(key=key, state=CancelState.UNSURE, node=node or None, why=why, attempt=attempt)
