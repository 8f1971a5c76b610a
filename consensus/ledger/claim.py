"""A claim on a task, and the rules that decide who may run the task next.

Kafka may deliver a task's record more than once, and to different nodes. So that only one of them runs it, a node first
asks the ledger for a *claim* on the task's key. The claim belongs to the node's session, which is closed if the node
stops renewing its lease. Another node may then take the claim over. Since the task may already have run, that node
first calls the task's check.

Each granted claim gets the next attempt number. When an attempt fails, its retry is a new Kafka record, whose field
`after` is the number of the failed attempt. In a task's first record, `after` is 0. Comparing these numbers reveals a
record that is outdated.

The ledger stores only the latest `Claim` on each key, packed in 24 bytes, and `decide_claim` answers the next request
from it. Two states need explanation:

- A *released* claim was given up without a run. It stays stored so that its attempt number is never granted to a second
  session. The next request gets `GO`, or `RECOVER` if an earlier attempt may have run (the flag `disturbed`).
- A claim is *in doubt* if the check could not determine the effect. Every request gets `HELD`, even if the session is
  closed, until an operator decides.

If the operator decides to retry, the claim is released and flagged as `resolved`. The next request then gets `RESOLVED`
instead of `GO` and needs no check. The flag survives claims that are released without a run, but says nothing about
runs that start after the decision.

A claim is *acknowledged* if its run has started and must never be repeated. Every later claim with the same `after`
inherits the flag, and gets the answer `ACKNOWLEDGED`. The claim for a retry does not.

docs/develop/consensus.md has the full decision table.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from quorate.consensus.ledger.packed.packed_rows import Change, Row

# A packed claim is two integers: `after << 32 | ACKNOWLEDGED_FLAG | attempt`, and `session << FLAG_BITS | flags`.
FLAG_BITS = 4  # the bits below the session number: two for the state, and one each for `disturbed` and `resolved`
FLAGS_MASK = (1 << FLAG_BITS) - 1  # all clear means held (by an open or closed session), not disturbed and not resolved
STATE_MASK, DISTURBED_FLAG, RESOLVED_FLAG = 3, 4, 8
ACKNOWLEDGED_FLAG = 1 << 31  # no attempt number has this bit, which versions before 0.7 never set
ATTEMPT_MASK = ACKNOWLEDGED_FLAG - 1


class ClaimKind(enum.IntEnum):
    """The ledger's answer to a claim. The caller holds the claim for the kinds in `TAKEN`.

    Attributes:
        GO: The claim is granted. Run the key.
        RECOVER: The claim is granted, but an earlier attempt may have had its effect. Check for the effect before
            running.
        HELD: An open session holds the key, or the key is in doubt. Try again later.
        STALE: The `after` value is outdated because the key has moved on to a later attempt. Drop this copy of the
            work.
        EXECUTED: The key has already been executed. Drop the work.
        RESOLVED: The claim is granted, and an operator has confirmed that no earlier attempt had its effect. Run the
            key without a check.
        ACKNOWLEDGED: The claim is granted, but an earlier attempt has started and must not be repeated. Mark the key
            without running it. Only the claims of Quorate's workers lead to this answer.
    """

    GO = 0
    RECOVER = 1
    HELD = 2
    STALE = 3
    EXECUTED = 4
    RESOLVED = 5
    ACKNOWLEDGED = 6


# The answers that grant the claim.
TAKEN = frozenset({ClaimKind.GO, ClaimKind.RECOVER, ClaimKind.RESOLVED, ClaimKind.ACKNOWLEDGED})


class ClaimState(enum.IntEnum):
    """The state of the latest claim on a key.

    Attributes:
        HELD: A session holds the claim. If the session is closed, another node can take it over, and gets the answer
            `ClaimKind.RECOVER` instead of `ClaimKind.HELD`.
        ENDED: The attempt failed, and the retry has not been claimed yet.
        RELEASED: The claim was given up without a run, or an operator decided to retry.
        IN_DOUBT: It is unknown whether the effect happened. An operator must resolve the key.
    """

    HELD = 0
    ENDED = 1
    RELEASED = 2
    IN_DOUBT = 3


class Decision(enum.IntEnum):
    """An operator's decision about a key in doubt, for `KeyService.resolve`.

    Attributes:
        RETRY: The effect did not happen. The key may be claimed again.
        EXECUTED: The effect happened. The key is marked as done.
    """

    RETRY = 0
    EXECUTED = 1


class Claim(NamedTuple):
    """The latest claim on a key that has not been executed.

    Attributes:
        key: The claimed key.
        after: The failed attempt that this one retries, or 0 for a first run.
        attempt: The attempt number of this claim, starting at 1.
        session: The session that made the claim.
        state: The `ClaimState`.
        disturbed: Whether an earlier attempt with the same `after` may have run.
        resolved: Whether an operator has confirmed that such an attempt had no effect.
        acknowledged: Whether an attempt with this `after` has started and must not be repeated.
    """

    key: int
    after: int
    attempt: int
    session: int
    state: ClaimState
    disturbed: bool
    resolved: bool = False
    acknowledged: bool = False

    def change(self) -> Change:
        """Return the claim in the packed form that the ledger stores. For internal use."""
        flags = self.state | (DISTURBED_FLAG if self.disturbed else 0) | (RESOLVED_FLAG if self.resolved else 0)
        attempts = self.after << 32 | (ACKNOWLEDGED_FLAG if self.acknowledged else 0) | self.attempt
        return self.key, (attempts, self.session << FLAG_BITS | flags)

    def standing(self) -> bool:
        """Return whether the claim counts toward its session, that is, whether it is held or in doubt."""
        return self.state in (ClaimState.HELD, ClaimState.IN_DOUBT)


class Doubt(NamedTuple):
    """Why and since when a key is in doubt.

    Attributes:
        why: The reason that was passed to `KeyService.doubt`.
        at_ms: The time of that call by the caller's clock, in milliseconds since the Unix epoch, or 0 if unknown.
    """

    why: str
    at_ms: int


def unpack_claim(key: int, row: Row) -> Claim:
    """Decode the row that `Claim.change` packed."""
    after_and_attempt, session_and_flags = row
    return Claim(
        key,
        after_and_attempt >> 32,
        after_and_attempt & ATTEMPT_MASK,
        session_and_flags >> FLAG_BITS,
        ClaimState(session_and_flags & STATE_MASK),
        bool(session_and_flags & DISTURBED_FLAG),
        bool(session_and_flags & RESOLVED_FLAG),
        bool(after_and_attempt & ACKNOWLEDGED_FLAG),
    )


def decide_claim(latest: Claim, after: int, session_open: bool) -> ClaimKind:
    """Answer a request to claim a key whose stored claim is `latest`. A key without one always gets `GO`.

    `after` comes from the requested record, and `session_open` says whether the session of `latest` is open.
    """
    # The record is older than the claimed one, or it retries an attempt that a later attempt has superseded.
    if after < latest.after or latest.after < after < latest.attempt:
        return ClaimKind.STALE
    match latest.state:
        case ClaimState.HELD:
            return ClaimKind.HELD if session_open else ClaimKind.RECOVER
        case ClaimState.ENDED:
            # The record whose attempt failed is finished, and only its retry may run.
            return ClaimKind.STALE if after == latest.after else ClaimKind.GO
        case ClaimState.RELEASED if latest.resolved:
            return ClaimKind.RESOLVED
        case ClaimState.RELEASED:
            return ClaimKind.RECOVER if latest.disturbed else ClaimKind.GO
        case ClaimState.IN_DOUBT:
            return ClaimKind.HELD
