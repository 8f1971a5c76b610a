"""Batches the ledger requests of many tasks into few calls, and repeats each call until it is answered.

An extra Raft entry costs as much as 400 extra keys in an entry, so requests (*instructions*) of the same `CallType`
share a call. After a call for marks, failures or doubts, the next one of its type waits in proportion to the call's
size, so a busy node sends few entries and a quiet one adds no delay. Claims and releases hold up a task, so they are
sent immediately, unless too many calls are already in flight. All other calls go with them, and share their entry.

If it is unknown whether a call took effect, the call is repeated under the same call ID. If the ledger has forgotten
the ID, or has refused the call, a new call is made. That is safe, because each operation can be applied twice.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol, assert_never

from quorate.cluster.node.lifecycle.events import (
    ClaimAnswered,
    Cleared,
    DoubtAnswered,
    Event,
    FailAnswered,
    MarkAnswered,
    ReleaseAnswered,
)
from quorate.cluster.node.lifecycle.instructions import (
    Acknowledge,
    Claim,
    Clear,
    Doubt,
    Fail,
    MarkClaimed,
    MarkUnclaimed,
    Pair,
    Release,
)
from quorate.cluster.node.lifecycle.suspects import clearance_of
from quorate.consensus import Claim as StoredClaim
from quorate.consensus import ClaimAnswer, ClaimKind, ClaimState, ConsensusError, ExecuteAnswer, OutcomeUnknown

CALL_KEYS_MAX = 4096  # the most keys that the ledger accepts in one call
CALLS_IN_FLIGHT_MAX = 4  # per `CallType`
GATHER_S = 0.010  # the longest that instructions are collected for one call
GATHER_S_PER_KEY = 0.002
UNAWAITED_GATHER_S = 0.050  # replaces `GATHER_S` for `_UNCLAIMED_SUCCESSES` while nothing is waiting for those marks
REPEAT_AFTER_S = 0.2  # the delay before an unanswered call is repeated

LedgerInstruction = Claim | Acknowledge | Release | Fail | MarkClaimed | MarkUnclaimed | Doubt | Clear


class Ledger(Protocol):
    """The part of `KeyService`, the ledger's client, that this module uses.

    A `Pair` is a key and an attempt number. `execute_future` is the ledger's name for marking keys.
    """

    def claim_future(self, pairs: Sequence[Pair]) -> Future[list[ClaimAnswer]]: ...
    def acknowledge_future(self, pairs: Sequence[Pair]) -> Future[None]: ...
    def release_future(self, pairs: Sequence[Pair]) -> Future[list[bool]]: ...
    def fail_future(self, pairs: Sequence[Pair]) -> Future[list[bool]]: ...
    def execute_future(self, keys: Sequence[int] | Sequence[Pair], *, outcome: str) -> Future[list[ExecuteAnswer]]: ...
    def doubt_future(self, keys: Sequence[int], why: str) -> Future[list[int]]: ...
    def bind_future(self, value: str, key: int, until_ms: int) -> Future[Any]: ...
    def repeat_future(self, call_id: str) -> Future[Any]: ...
    def claim_of(self, key: int) -> StoredClaim | None: ...


class Operation(enum.StrEnum):  # a StrEnum, because its hash is faster than that of an Enum
    CLAIM = "claim"
    ACKNOWLEDGE = "acknowledge"
    RELEASE = "release"
    FAIL = "fail"
    MARK = "execute"
    MARK_UNCLAIMED = "execute unclaimed"
    DOUBT = "doubt"
    CLEAR = "clear"


URGENT_OPERATIONS = (Operation.CLAIM, Operation.RELEASE)
OPERATIONS_WITHOUT_ATTEMPT = (Operation.MARK_UNCLAIMED, Operation.DOUBT)


class CallType(NamedTuple):
    """What instructions must have in common to share a call."""

    operation: Operation
    detail: str = ""  # the outcome of a mark, the reason for a doubt, or the name of a clearance


_CLAIMS = CallType(Operation.CLAIM)
_ACKNOWLEDGMENTS = CallType(Operation.ACKNOWLEDGE)
# A mark precedes the claim of its successor, and a claim precedes its acknowledgment.
_ORDER = {_CLAIMS: 1, _ACKNOWLEDGMENTS: 2}
_UNCLAIMED_SUCCESSES = CallType(Operation.MARK_UNCLAIMED, "done")  # the marks of tasks that succeeded without a claim


@dataclass(frozen=True, slots=True, kw_only=True)
class _Call:
    """One ledger call."""

    call_type: CallType
    # Keys for `OPERATIONS_WITHOUT_ATTEMPT`, and otherwise (key, attempt number) pairs. A claim gives the number of
    # the task's last failed attempt, or 0 if none has failed.
    items: Sequence[Any]

    def keys(self) -> Sequence[int]:
        return self.items if self.call_type.operation in OPERATIONS_WITHOUT_ATTEMPT else [key for key, _ in self.items]


class LedgerCalls:
    """Makes the ledger calls for the instructions passed to `add`, and turns the answers into `events`.

    The caller runs a loop: `add` instructions, `send` the calls that are due, collect the `events`, and sleep for
    `wait_s`. To end that sleep early, `on_answer()` is called, on any thread, when a call is answered.

    Attributes:
        has_mark_waiters: Whether anything may be waiting for marks, such as a client that wants a result, or the
            transfer of a partition to another node. If not, the marks of tasks that succeeded without a claim are sent
            less often.
        repeats: The number of repeated calls.
    """

    def __init__(self, ledger: Ledger, on_answer: Callable[[], None]) -> None:
        self._ledger = ledger
        self._on_answer = on_answer
        self._unsent: dict[CallType, list[Any]] = {}
        self._in_flight: dict[CallType, int] = {}  # the number of unanswered calls
        self._due: dict[CallType, float] = {}  # the earliest time of the next call of each type
        self._answered: deque[tuple[_Call, Future[Any]]] = deque()  # filled by any thread
        self._to_repeat: list[tuple[float, _Call, str]] = []  # when to repeat which call, and its ID
        # While `has_mark_waiters` is false, a call for `_UNCLAIMED_SUCCESSES` must also wait until this time.
        self._unawaited_due = 0.0
        self.has_mark_waiters = True
        self.repeats = 0

    def add(self, instruction: LedgerInstruction) -> None:
        match instruction:
            case Claim(pairs=pairs):
                self._enqueue(_CLAIMS, pairs)
            case Acknowledge(pairs=pairs):
                if unrecorded := [pair for pair in pairs if not self._is_acknowledged(*pair)]:
                    self._enqueue(_ACKNOWLEDGMENTS, unrecorded)
            case Release(pairs=pairs):
                self._enqueue(CallType(Operation.RELEASE), pairs)
            case Fail(pairs=pairs):
                self._enqueue(CallType(Operation.FAIL), pairs)
            case MarkClaimed(pairs=pairs, outcome=outcome):
                self._enqueue(CallType(Operation.MARK, outcome), pairs)
            case MarkUnclaimed(keys=keys, outcome=outcome):
                self._enqueue(CallType(Operation.MARK_UNCLAIMED, outcome), keys)
            case Doubt(key=key, why=why):
                self._enqueue(CallType(Operation.DOUBT, why), [key])
            case Clear(key=key, attempt=attempt):
                self._enqueue(CallType(Operation.CLEAR, clearance_of(key, attempt)), [(key, attempt)])
            case _:
                assert_never(instruction)

    def wait_s(self, now: float, longest_s: float) -> float:
        """Return how long the caller may sleep before it must call `send`."""
        if not (self._unsent or self._to_repeat):
            return longest_s
        times = [self._due_at(call_type, now) for call_type in self._unsent if self._may_send(call_type)]
        times += [at for at, _, _ in self._to_repeat]
        return min([longest_s, *(max(0.0, at - now) for at in times)])

    def send(self, now: float) -> None:
        """Repeat the unanswered calls that are due, and start the new calls that are due."""
        if not (self._unsent or self._to_repeat):
            return
        if self._to_repeat:
            due = [entry for entry in self._to_repeat if entry[0] <= now]
            self._to_repeat = [entry for entry in self._to_repeat if entry[0] > now]
            for _, call, call_id in due:
                self._track(call, self._ledger.repeat_future(call_id))
        self._due = {call_type: at for call_type, at in self._due.items() if at > now}
        urgent = [each for each in self._unsent if each.operation in URGENT_OPERATIONS and self._may_send(each)]
        has_urgent = any(self._due_at(each, now) <= now for each in urgent)
        for call_type in sorted(self._unsent, key=lambda each: _ORDER.get(each, 0)):
            if self._due_at(call_type, now) <= now or (has_urgent and call_type not in urgent):
                self._send(call_type, now)

    def events(self, now: float) -> list[Event]:
        """Return the events for the answers that have arrived. Re-raises any error that is not a `ConsensusError`."""
        events: list[Event] = []
        if not self._answered:
            return events
        while self._answered:
            call, future = self._answered.popleft()
            self._in_flight[call.call_type] -= 1
            if not self._in_flight[call.call_type]:
                del self._in_flight[call.call_type]
            error = future.exception()
            if error is None:
                if (event := self._event(call, future.result())) is not None:
                    events.append(event)
            elif isinstance(error, OutcomeUnknown) and error.call_id is not None:
                self.repeats += 1
                self._to_repeat.append((now + REPEAT_AFTER_S, call, error.call_id))
            elif isinstance(error, ConsensusError):
                self.repeats += 1
                self._enqueue(call.call_type, call.items)
                self._due[call.call_type] = now + REPEAT_AFTER_S
            else:
                raise error
        return events

    def _is_acknowledged(self, key: int, attempt: int) -> bool:
        return (claim := self._ledger.claim_of(key)) is not None and claim.acknowledged and claim.attempt == attempt

    def _enqueue(self, call_type: CallType, items: Sequence[Any]) -> None:
        self._unsent.setdefault(call_type, []).extend(items)

    def _send(self, call_type: CallType, now: float) -> None:
        items = self._unsent[call_type]
        gather_s = min(GATHER_S, GATHER_S_PER_KEY * len(items))
        while items and self._may_send(call_type):
            call = _Call(call_type=call_type, items=items[:CALL_KEYS_MAX])
            del items[: len(call.items)]
            self._track(call, self._start(call))
        if not items:
            del self._unsent[call_type]
        if call_type.operation not in URGENT_OPERATIONS:
            self._due[call_type] = now + gather_s
        if call_type == _UNCLAIMED_SUCCESSES:
            self._unawaited_due = now + UNAWAITED_GATHER_S

    def _due_at(self, call_type: CallType, now: float) -> float:
        """Return when the next call of this type may be sent."""
        due = self._due.get(call_type, now)
        if not self.has_mark_waiters and call_type == _UNCLAIMED_SUCCESSES:
            return max(due, self._unawaited_due)
        return due

    def _may_send(self, call_type: CallType) -> bool:
        return self._in_flight.get(call_type, 0) < CALLS_IN_FLIGHT_MAX

    def _start(self, call: _Call) -> Future[Any]:
        operation, detail = call.call_type
        match operation:
            case Operation.CLAIM:
                return self._ledger.claim_future(call.items)
            case Operation.ACKNOWLEDGE:
                return self._ledger.acknowledge_future(call.items)
            case Operation.RELEASE:
                return self._ledger.release_future(call.items)
            case Operation.FAIL:
                return self._ledger.fail_future(call.items)
            case Operation.MARK:
                return self._ledger.execute_future(call.items, outcome=detail)
            case Operation.MARK_UNCLAIMED:
                return self._ledger.execute_future(call.keys(), outcome=detail)
            case Operation.DOUBT:
                return self._ledger.doubt_future(call.keys(), detail)
            case Operation.CLEAR:
                return self._ledger.bind_future(detail, call.keys()[0], until_ms=0)  # it expires with the key's mark
            case _:
                assert_never(operation)

    def _track(self, call: _Call, future: Future[Any]) -> None:
        self._in_flight[call.call_type] = self._in_flight.get(call.call_type, 0) + 1
        future.add_done_callback(partial(self._done, call))

    def _done(self, call: _Call, future: Future[Any]) -> None:
        self._answered.append((call, future))
        self._on_answer()

    def _event(self, call: _Call, answers: Any) -> Event | None:
        """Return the event for an answered call, if it has one.

        For a release or a failure, `answers` says for each key whether this node held the claim.
        """
        keys = call.keys()
        operation = call.call_type.operation
        match operation:
            case Operation.CLAIM:
                return ClaimAnswered(keys=keys, answers=answers, doubted=self._doubted(keys, answers))
            case Operation.ACKNOWLEDGE:
                return None
            case Operation.RELEASE:
                return ReleaseAnswered(keys=keys, owns=answers)
            case Operation.FAIL:
                return FailAnswered(keys=keys, owns=answers)
            case Operation.MARK | Operation.MARK_UNCLAIMED:
                return MarkAnswered(keys=keys, answers=answers, outcome=call.call_type.detail)
            case Operation.DOUBT:
                return DoubtAnswered(keys=keys, doubted=set(answers))
            case Operation.CLEAR:
                key, attempt = call.items[0]
                return Cleared(key=key, attempt=attempt)
            case _:
                assert_never(operation)

    def _doubted(self, keys: Sequence[int], answers: Sequence[ClaimAnswer]) -> set[int]:
        """Return the keys that could not be claimed because they are in doubt.

        The answer for such a key is only HELD, without the reason, so the reason is looked up in this node's copy of
        the ledger. That copy produced the answers, so it cannot be older than they are.
        """
        held = [key for key, answer in zip(keys, answers, strict=True) if answer.kind is ClaimKind.HELD]
        claims = [claim for claim in map(self._ledger.claim_of, held) if claim is not None]
        return {claim.key for claim in claims if claim.state is ClaimState.IN_DOUBT}
