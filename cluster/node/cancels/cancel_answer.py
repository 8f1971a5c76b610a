"""Decides what to tell a caller who has cancelled a task.

The task may be running on any node, so the node that handles the request (`node/cancels/cancels.py`) takes four steps:

1. It records the request in the ledger.
2. It waits for every node to acknowledge the request and to report whether it had started the task. A node that does
   not acknowledge in time is *silent*.
3. If no node is silent and `can_mark_cancelled` allows it, it marks the task with the outcome "cancelled". If a
   node `is_about_to_mark` the task itself, it waits briefly for that instead. An exactly-once task that waits
   for a retry may have taken effect, so it is made due instead. The node that claims it calls its check.
4. It calls `decide_answer`, which returns the first answer that applies:

    the task is marked as cancelled      -> cancelled, or unsure while a node is silent
    it has another outcome               -> too late
    its key (ID) was never issued        -> unknown
    a run may or may not have had effect -> in doubt: an operator decides, but the task will not run again
    a live node has the task             -> running: that node will stop the task and record its outcome
    a node is silent                     -> unsure: that node may be running the task
    the worker that ran it is gone       -> running: the worker that takes the task over cancels it, which may take long
    the node that ran it is gone         -> unsure: the node that takes the task over cancels it
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Protocol

from quorate.cluster.node.cancels.cancels_table import CancelsState
from quorate.cluster.node.retries.retry_record import PRIOR_GUARANTEE
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.task import Cancellation, CancelState
from quorate.consensus import Claim, ClaimState, Outcome
from quorate.executor import Guarantee

AWAITS_WORKER = "the task will be cancelled when a worker takes it over"


class SessionLookup(Protocol):
    def __call__(self, session: int) -> tuple[str, bool]:
        """Return the name of the session's node, and whether the session is open."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerFacts:
    """The ledger's information about one task.

    Attributes:
        outcome: How the task finished, or None if it has not.
        claim: The latest grant to a session of the right to run the task, or None. A claim is *standing* while the
            session holds it, or while the effect of its run is in doubt.
        issued: The keys that the ledger has issued.
    """

    key: int
    outcome: Outcome | None
    claim: Claim | None
    issued: range

    @property
    def attempt(self) -> int:
        """The latest attempt number that the ledger still knows, or 0."""
        return 0 if self.claim is None else self.claim.attempt


def unacknowledged_sessions(state: CancelsState, number: int, open_sessions: Collection[int]) -> list[int]:
    """Return the open sessions that have not acknowledged the request with this sequence `number`."""
    return [session for session in open_sessions if state.acknowledged.get(session, 0) < number]


def can_mark_cancelled(facts: LedgerFacts, started: Mapping[int, int], session_info: SessionLookup) -> bool:
    """Return whether it is safe to mark a task as cancelled. Call this only after all open sessions acknowledged.

    It is safe if the task is unfinished and not running anywhere, although an earlier attempt may have had an effect.
    `started` holds the nodes' reports: it maps a task's key to the session that had started the task.
    """
    if facts.outcome is not None or facts.key not in facts.issued:
        return False
    if facts.claim is not None and (facts.claim.standing() or facts.key in started):
        return False  # the next node to claim the task cancels it, after checking for its effect if it can
    # A task can also run without a claim. Such a run is over if its session has ended.
    session = started.get(facts.key)
    if session is None:
        return True
    _, is_open = session_info(session)
    return not is_open


def may_await_retry(facts: LedgerFacts) -> bool:
    """Return whether an attempt may have ended without an outcome, so that the task's record is that of a retry."""
    return facts.claim is not None and (facts.claim.state is ClaimState.ENDED or facts.attempt > 1)


def needs_check(envelope: Envelope) -> bool:
    """Return whether this is the retry of an exactly-once task, which only its check can show to have had no effect."""
    return envelope.options.get(PRIOR_GUARANTEE) == Guarantee.EXACTLY_ONCE.value


def answer_until_checked(key: int, attempt: int, *, is_due: bool) -> Cancellation:
    """Return the answer for a retry that was left unmarked. `is_due` says that it was found and is due for its check."""
    if is_due:
        why = "an earlier attempt may have taken effect, so the task's check decides whether it is done or cancelled"
        return Cancellation(key=key, state=CancelState.RUNNING, attempt=attempt, why=why)
    why = "the task will not run again, but Kafka did not answer in time whether it needs a check; cancel it again"
    return Cancellation(key=key, state=CancelState.UNSURE, attempt=attempt, why=why)


def is_about_to_mark(facts: LedgerFacts, started: Mapping[int, int], session_info: SessionLookup) -> bool:
    """Return whether a live node has claimed the task only to end it. Call this only after all sessions acknowledged.

    A node that has acknowledged a cancellation without reporting a start will never start the task.
    """
    claim = facts.claim
    if facts.outcome is not None or claim is None or claim.state is not ClaimState.HELD or facts.key in started:
        return False
    _, is_open = session_info(claim.session)
    return is_open


def decide_answer(
    facts: LedgerFacts,
    started: Mapping[int, int],
    session_info: SessionLookup,
    *,
    silent_nodes: Collection[str],
    attempt: int,
    worker_sessions: Collection[int] = (),
) -> Cancellation:
    """Return the answer for the caller. `started` is as in `can_mark_cancelled`.

    `attempt` is the task's last attempt before the cancellation, or 0. It is passed separately because marking a task
    removes its claim, which resets `facts.attempt`. `worker_sessions` are the sessions that belong to workers.
    """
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
    if facts.key not in facts.issued:
        return Cancellation(key=key, state=CancelState.UNKNOWN, why="this key was never issued")
    if claim is not None and claim.standing():  # the claim's holder takes precedence over the node in `started`
        node, is_open = session_info(claim.session)
    if claim is not None and claim.state is ClaimState.IN_DOUBT:
        why = "it is unknown whether the task took effect; see `quorate doubt list`"
        return Cancellation(key=key, state=CancelState.IN_DOUBT, node=node or None, why=why)
    is_on_worker = claim is not None and claim.standing() and claim.session in worker_sessions
    if is_on_worker and (not is_open or node in silent_nodes):
        why = f"{node} {'is not responding' if is_open else 'is gone'}, so {AWAITS_WORKER}"
        return Cancellation(key=key, state=CancelState.RUNNING, node=node, attempt=attempt, why=why)
    if is_open:
        return Cancellation(key=key, state=CancelState.RUNNING, node=node or None, attempt=attempt)
    if silent_nodes:
        return Cancellation(key=key, state=CancelState.UNSURE, why=no_reply)
    why = f"the task was started on {node or 'a node'}, which is gone; the node that takes it over will cancel it"
    return Cancellation(key=key, state=CancelState.UNSURE, node=node or None, why=why, attempt=attempt)
