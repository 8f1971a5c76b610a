"""The sequential specification of one ledger key, for the linearizability checker.

It follows the table of claims in docs/develop/consensus.md and shares no code with the ledger. A key may be executed,
and may have a claim entry: `after` (the failed attempt that produced the claimed record), `attempt`, the claiming
session, and whether the claim is held, ended by a failure or released.

A call that finds its session closed is sent again in the next one, so a caller does not always know which session
applied. Sessions are therefore intervals, narrowed when an answer names one. The answers *held*, *recover* and *late*
depend on whether a session is open, so `key_history.py` adds each closing to the history as `Act.CLOSE`.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from tests.chaos.linearizability.search import UNANSWERED

UNBOUNDED: Final = 1 << 62  # the highest possible session of an unanswered call


class Sessions(NamedTuple):
    """The range of sessions under which a call may have been applied. 0 means no session and is never open."""

    lowest: int
    highest: int

    @property
    def exact(self) -> int | None:
        return self.lowest if self.lowest == self.highest else None

    def both(self, other: Sessions) -> Sessions | None:
        lowest, highest = max(self.lowest, other.lowest), min(self.highest, other.highest)
        return Sessions(lowest, highest) if lowest <= highest else None


def exactly(session: int) -> Sessions:
    return Sessions(session, session)


class Act(enum.Enum):
    CLAIM = "claim"
    RELEASE = "release"
    FAIL = "fail"
    EXECUTE = "execute"  # without an attempt
    EXECUTE_CLAIMED = "execute claimed"
    READ = "is_executed"
    CLOSE = "close"


NEEDS_OPEN_SESSION: Final = (Act.CLAIM, Act.RELEASE, Act.FAIL)


class Phase(enum.Enum):
    NO_ENTRY = "no entry"
    HELD = "held"
    ENDED = "ended"
    RELEASED = "released"


class Request(NamedTuple):
    """`number` is `after` for a claim, the attempt for release, fail and execute, else 0."""

    act: Act
    sessions: Sessions = exactly(0)
    number: int = 0


class Key(NamedTuple):
    executed: bool = False
    phase: Phase = Phase.NO_ENTRY
    after: int = 0
    attempt: int = 0
    holder: Sessions = exactly(0)
    disturbed: bool = False  # an earlier attempt of this record may have run
    closed: frozenset[int] = frozenset([0])
    excluded: frozenset[int] = frozenset()  # the sessions in `holder` that an answer has shown not to be the holder

    def holder_among(self, sessions: Sessions) -> Sessions | None:
        common = self.holder.both(sessions)
        return None if common is None or common.exact in self.excluded else common

    def not_held_by(self, sessions: Sessions) -> Key:
        if sessions.exact is None or self.holder_among(sessions) is None:
            return self
        return self._replace(excluded=self.excluded | {sessions.exact})

    def surely_open(self, sessions: Sessions) -> bool:
        return sessions.exact is not None and sessions.exact not in self.closed

    def surely_closed(self, sessions: Sessions) -> bool:
        return sessions.exact in self.closed


@dataclass(frozen=True, slots=True)
class KeyModel:
    """The `Model` of one key. Its answers are:

    - claim: (kind, attempt, session), where kind is "go", "recover", "held", "stale" or "executed"
    - release and fail: whether this session held the claim
    - execute: "new", "already", "late" or "overtaken"
    - read: whether the key is executed
    """

    def initial(self) -> Key:
        return Key()

    def is_read(self, request: Request) -> bool:
        return request.act is Act.READ

    def step(self, key: Key, request: Request, answer: Any) -> list[Key]:
        if request.act in NEEDS_OPEN_SESSION and key.surely_closed(request.sessions):
            return []  # refused, so not in the history
        match request.act:
            case Act.READ:
                return [key] if answer in (UNANSWERED, key.executed) else []
            case Act.CLOSE:
                return [key._replace(closed=key.closed | {request.sessions.lowest})]
            case Act.CLAIM:
                return _claim(key, request, answer)
            case Act.RELEASE:
                return _end(key, request, answer, Phase.RELEASED)
            case Act.FAIL:
                return _end(key, request, answer, Phase.ENDED)
            case Act.EXECUTE:
                return _execute(key, request, answer)
            case Act.EXECUTE_CLAIMED:
                return _execute_claimed(key, request, answer)


def _claim(key: Key, request: Request, answer: Any) -> list[Key]:
    """Return the states after this claim that are consistent with its answer."""
    after = request.number
    if key.executed:
        return [key] if answer in (UNANSWERED, ("executed", 0, 0)) else []
    if key.phase is Phase.NO_ENTRY:
        return _granted(key, request, answer, "go")
    if after < key.after or key.after < after < key.attempt:
        return _denied(key, answer, "stale")
    match key.phase:
        case Phase.ENDED if after == key.after:
            return _denied(key, answer, "stale")
        case Phase.ENDED:
            return _granted(key, request, answer, "go")
        case Phase.RELEASED:
            return _granted(key, request, answer, "recover" if key.disturbed else "go")
    # The key is claimed. A takeover depends on the holder's session, which is uncertain if that claim was unanswered.
    held = [] if key.surely_closed(key.holder) else _denied(key, answer, "held")
    recover = [] if key.surely_open(key.holder) else _granted(key, request, answer, "recover")
    return held + recover


def _granted(key: Key, request: Request, answer: Any, kind: str) -> list[Key]:
    attempt = max(key.attempt, request.number) + 1
    sessions = request.sessions
    if answer is not UNANSWERED:
        if answer[:2] != (kind, attempt) or not sessions.lowest <= answer[2] <= sessions.highest:
            return []
        sessions = exactly(answer[2])
    if key.surely_closed(sessions):
        return []  # a closed session claims nothing
    claim = {"after": request.number, "attempt": attempt, "holder": sessions, "disturbed": kind == "recover"}
    return [Key(phase=Phase.HELD, closed=key.closed, **claim)]


def _denied(key: Key, answer: Any, kind: str) -> list[Key]:
    if answer is UNANSWERED:
        return [key]
    if answer[:2] != (kind, key.attempt) or key.holder_among(exactly(answer[2])) is None:
        return []
    if kind == "held" and answer[2] in key.closed:
        return []
    return [key._replace(holder=exactly(answer[2]))]


def _end(key: Key, request: Request, answer: Any, phase: Phase) -> list[Key]:
    """Apply a release or fail. It succeeds only for the open session that holds this attempt."""
    found: list[Key] = []
    common = key.holder_among(request.sessions)
    mine = key.phase is Phase.HELD and key.attempt == request.number and not key.executed and common is not None
    if mine and common is not None and answer in (UNANSWERED, True) and not key.surely_closed(common):
        found.append(key._replace(phase=phase, holder=common))
    surely_mine = mine and key.holder == request.sessions and key.holder.exact is not None
    if answer in (UNANSWERED, False) and not surely_mine:
        found.append(key.not_held_by(request.sessions) if mine and answer is False else key)
    return found


def _execute(key: Key, request: Request, answer: Any) -> list[Key]:
    """Apply a mark without a claim. It counts unless it is late and another session has since claimed the key."""
    if key.executed:
        return [key] if answer in (UNANSWERED, "already") else []
    found: list[Key] = []
    others = key.phase is not Phase.NO_ENTRY and not (key.holder == request.sessions and key.holder.exact is not None)
    common = key.holder_among(request.sessions)
    may_be_own = key.phase is Phase.NO_ENTRY or (common is not None and not key.surely_open(common))
    if not key.surely_closed(request.sessions) and answer in (UNANSWERED, "new"):
        found.append(_executed(key))
    if not key.surely_open(request.sessions):
        if answer in (UNANSWERED, "late") and may_be_own:
            found.append(_executed(key))
        if answer in (UNANSWERED, "overtaken") and others:
            found.append(key if answer is UNANSWERED else key.not_held_by(request.sessions))
    return found


def _execute_claimed(key: Key, request: Request, answer: Any) -> list[Key]:
    """Apply the mark of an attempt. It counts from any session, unless the key has since been claimed again."""
    if key.executed:
        return [key] if answer in (UNANSWERED, "already") else []
    if key.phase is not Phase.NO_ENTRY and request.number < key.attempt:
        return [key] if answer in (UNANSWERED, "overtaken") else []
    if key.phase is not Phase.NO_ENTRY and request.number > key.attempt:
        return []  # refused, because that attempt was never granted
    sessions = [request.sessions] if key.phase is Phase.NO_ENTRY else [request.sessions, key.holder]
    may_be_new = not any(key.surely_closed(each) for each in sessions)
    may_be_late = not all(key.surely_open(each) for each in sessions)
    if answer is UNANSWERED or (answer == "new" and may_be_new) or (answer == "late" and may_be_late):
        return [_executed(key)]
    return []


def _executed(key: Key) -> Key:
    """Return the final state. Dropping the claim makes equivalent states compare equal."""
    return Key(executed=True, closed=key.closed)
