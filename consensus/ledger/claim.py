"""One claim: who may run a key, and which attempt it is. docs/develop/consensus.md has the table that `judge` decides by.

A record of a task carries `after`, the attempt whose failure produced it. An entry is (after of the record that was claimed, attempt,
session, state), packed in 24 bytes. Beyond *held* and *ended* an entry may be
- *released*: the claim was withdrawn unrun. The entry stays for its attempt number, which no second session may hear with *go*; the
  next claim of the same record gets *go*, or *recover* if an attempt before the withdrawn one may have run (`disturbed`);
- *in doubt*: the check could not tell. It is *held* for all nodes, open session or not, until an operator resolves it.
When he has said "retry", the entry is released and *resolved*: the next claim hears so instead of *go*, as he has looked and no check
need ask again. The word stays through claims that are withdrawn unrun; it says nothing of runs that begin after it.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from quorate.consensus.ledger.packed_rows import Change, Row

FLAG_BITS = 4  # below the session: two for the state, two for what came before
FLAGS = (1 << FLAG_BITS) - 1  # none of them: held by an open or closed session, and nothing came before
ATTEMPT_BITS = 0xFFFF_FFFF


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
    """

    GO = 0
    RECOVER = 1
    HELD = 2
    STALE = 3
    EXECUTED = 4
    RESOLVED = 5


TAKEN = frozenset({ClaimKind.GO, ClaimKind.RECOVER, ClaimKind.RESOLVED})  # the key is the claimer's now


class ClaimState(enum.IntEnum):
    """The state of the latest claim on a key.

    Attributes:
        HELD: A session holds the claim. If the session is closed, another node can take it over.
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
    """

    key: int
    after: int
    attempt: int
    session: int
    state: ClaimState
    disturbed: bool
    resolved: bool = False

    def change(self) -> Change:
        """Return the claim in the packed form that the ledger stores. For internal use."""
        lower = self.state | (4 if self.disturbed else 0) | (8 if self.resolved else 0)
        return self.key, (self.after << 32 | self.attempt, self.session << FLAG_BITS | lower)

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


def unpacked(key: int, row: Row) -> Claim:
    word, lower = row
    return Claim(
        key, word >> 32, word & 0xFFFFFFFF, lower >> FLAG_BITS, ClaimState(lower & 3), bool(lower & 4), bool(lower & 8)
    )


def judge(entry: Claim, after: int, session_open: bool) -> ClaimKind:
    """A key without an entry is *go*."""
    if after < entry.after or entry.after < after < entry.attempt:
        return ClaimKind.STALE
    match entry.state:
        case ClaimState.HELD:
            return ClaimKind.HELD if session_open else ClaimKind.RECOVER
        case ClaimState.ENDED:
            return ClaimKind.STALE if after == entry.after else ClaimKind.GO
        case ClaimState.RELEASED if entry.resolved:
            return ClaimKind.RESOLVED
        case ClaimState.RELEASED:
            return ClaimKind.RECOVER if entry.disturbed else ClaimKind.GO
        case ClaimState.IN_DOUBT:
            return ClaimKind.HELD
