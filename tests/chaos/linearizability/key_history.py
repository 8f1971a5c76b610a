"""Splits recorded ledger calls into one history per key, and checks that each is linearizable.

Keys interact only through sessions, so each is checked alone, and a call with several keys becomes one operation per
key. The closing of a session is added as an operation to every key that the session held. It happened after the start
of the last call that needed the session open, and before its node was first seen in a later session. This detects a
takeover from an open session, which no single key's calls would show.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from tests.chaos.linearizability.history import RecordedCall
from tests.chaos.linearizability.key_model import UNBOUNDED, Act, KeyModel, Request, Sessions, exactly
from tests.chaos.linearizability.search import UNANSWERED, Operation, check_linearizable

NEEDS_OPEN_SESSION = ("reserve", "claim", "release", "fail")
BEFORE_ALL = -1


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysReport:
    """The result of `check_keys`. `faults` describes each key whose history is wrong or undecided."""

    keys: int
    calls: int
    unanswered: int
    faults: tuple[str, ...]


def check_keys(calls: Sequence[RecordedCall]) -> KeysReport:
    """Check a history. It must contain every call since the ledger was created."""
    histories = key_histories(calls)
    faults = check_sessions(calls)
    for key, operations in sorted(histories.items()):
        result = check_linearizable(operations, KeyModel())
        if not result.good:
            faults.append(f"key {key} is {result.status.value}: {result.reason}")
    return KeysReport(
        keys=len(histories),
        calls=len(calls),
        unanswered=sum(call.returned_ns is None for call in calls),
        faults=tuple(faults),
    )


def key_histories(calls: Sequence[RecordedCall]) -> dict[int, list[Operation]]:
    """Return the operations of each key, including the closings of the sessions that held it."""
    histories: dict[int, list[Operation]] = defaultdict(list)
    holders: dict[int, set[int]] = defaultdict(set)
    for call in calls:
        for key, request, answer in _per_key(call):
            histories[key].append(
                Operation(request=request, answer=answer, invoked=call.invoked_ns, returned=call.returned_ns)
            )
            if request.sessions.exact is not None:
                holders[key].add(request.sessions.exact)
            if request.act is Act.CLAIM and answer is not UNANSWERED:
                holders[key].add(answer[2])
    closings = closing_times(calls)
    for key, sessions in holders.items():
        # A session that is known only from another node's answer may have closed at any time, or never.
        histories[key] += [closings.get(each) or _closing(each, BEFORE_ALL, None) for each in sorted(sessions - {0})]
    return dict(histories)


def closing_times(calls: Iterable[RecordedCall]) -> dict[int, Operation]:
    """Return the closing operation of each session. It is unanswered if the session may still be open."""
    not_before: dict[int, int] = {}
    node_of: dict[int, str] = {}
    seen: dict[str, list[tuple[int, int]]] = defaultdict(list)  # node -> (time, its session at that time)
    for call in calls:
        for at, session in _sightings(call):
            seen[call.node].append((at, session))
            node_of[session] = call.node
        for session in _shown_open(call):
            not_before[session] = max(not_before.get(session, call.invoked_ns), call.invoked_ns)
    closings: dict[int, Operation] = {}
    for session in node_of.keys() | not_before.keys():
        later = [at for at, other in seen[node_of.get(session, "")] if other > session]
        invoked = not_before.get(session, BEFORE_ALL)
        returned = max(min(later), invoked) if later else None  # `check_sessions` reports invoked > min(later)
        closings[session] = _closing(session, invoked, returned)
    return closings


def _closing(session: int, invoked: int, returned: int | None) -> Operation:
    answer = UNANSWERED if returned is None else None
    return Operation(request=Request(Act.CLOSE, exactly(session)), answer=answer, invoked=invoked, returned=returned)


def check_sessions(calls: Sequence[RecordedCall]) -> list[str]:
    """Check that no session is treated as open after its node has started a newer one."""
    faults: list[str] = []
    newest: dict[str, int] = {}
    node_of = {call.session: call.node for call in calls if call.session is not None}
    seen = [(at, call.node, session) for call in calls for at, session in _sightings(call)]
    seen.sort(reverse=True)
    for call in sorted(calls, key=lambda call: call.invoked_ns):
        while seen and seen[-1][0] < call.invoked_ns:
            _, node, session = seen.pop()
            newest[node] = max(newest.get(node, 0), session)
        for session in _shown_open(call):
            if newest.get(node_of.get(session, ""), 0) > session:
                faults.append(f"session {session} was treated as open after its node's next: {call}")
    return faults


def _sightings(call: RecordedCall) -> list[tuple[int, int]]:
    """Return the (time, session) pairs that this call shows for its node."""
    pairs = ((call.invoked_ns, call.session), (call.returned_ns, call.session_after))
    return [(at, session) for at, session in pairs if at is not None and session is not None]


def _shown_open(call: RecordedCall) -> set[int]:
    """Return the sessions that must have been open when this call took effect."""
    if call.returned_ns is None:
        return set()
    found: set[int] = set()
    if call.operation in NEEDS_OPEN_SESSION and call.session == call.session_after and call.session:
        found.add(call.session)
    if call.operation == "claim":
        found |= {session for kind, _, session in call.answer if kind in ("go", "recover", "held")}
    return found


def _sessions(call: RecordedCall) -> Sessions:
    """Return the range of sessions under which the call may have been applied."""
    before, after = call.session, call.session_after
    if call.returned_ns is not None and before == after and before is not None:
        return exactly(before)
    needed = call.operation in NEEDS_OPEN_SESSION
    return Sessions((before or 1) if needed else 0, UNBOUNDED if call.returned_ns is None or after is None else after)


def _per_key(call: RecordedCall) -> list[tuple[int, Request, Any]]:
    sessions, arguments = _sessions(call), call.arguments
    match call.operation:
        case "claim" | "release" | "fail":
            act = Act(call.operation)
            requests = [(key, Request(act, sessions, number)) for key, number in arguments["pairs"]]
        case "execute" if "pairs" in arguments:
            requests = [(key, Request(Act.EXECUTE_CLAIMED, sessions, number)) for key, number in arguments["pairs"]]
        case "execute":
            requests = [(key, Request(Act.EXECUTE, sessions)) for key in arguments["keys"]]
        case "is_executed":
            requests = [(key, Request(Act.READ)) for key in arguments["keys"]]
        case "reserve" | "barrier":
            return []
        case other:
            raise ValueError(f"a history has a call of {other!r}, which no model knows")
    if call.returned_ns is None:
        return [(key, request, UNANSWERED) for key, request in requests]
    answers = [tuple(answer) if isinstance(answer, list) else answer for answer in call.answer]
    return [(key, request, answer) for (key, request), answer in zip(requests, answers, strict=True)]
