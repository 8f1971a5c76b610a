"""Batches the claims and marks of many tasks into few ledger calls, and repeats each call until it is answered.

A *key* is a task's integer ID. The *ledger* is the state that Raft replicates. There, a *claim* gives one *session* (a
node's leased membership) the right to run a key, and a *mark* records the key as *executed*: finished, with any
outcome. A claim without a mark ends with a *release* (the run never started), a *fail*, or a *doubt* (an operator must
decide whether it took effect).

A task waits for its claim or release, so those are sent immediately, unless several such calls are already in flight.
Other instructions are grouped, because a Raft entry costs as much as 400 keys in it. The first one after a pause is
still sent immediately.

A call with an unknown outcome is repeated under its ID. If the ledger has forgotten the ID, or has refused the call, a
new call is made. That is safe, because each of these operations can be applied twice.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, assert_never

from quorate.cluster.engine.life.events import (
    ClaimAnswered,
    DoubtAnswered,
    Event,
    FailAnswered,
    MarkAnswered,
    ReleaseAnswered,
)
from quorate.cluster.engine.life.instructions import Claim, Doubt, Fail, MarkClaimed, MarkUnclaimed, Pair, Release
from quorate.consensus import Claim as Entry
from quorate.consensus import ClaimAnswer, ClaimKind, ClaimState, ConsensusError, ExecuteAnswer, OutcomeUnknown

CALL_KEYS_MAX = 4096  # the limit of one ledger operation
CALLS_IN_FLIGHT_MAX = 4  # per `Queue`
GATHER_S = 0.010  # how long instructions are collected for one call
UNAWAITED_GATHER_S = 0.050  # for the marks of successful tasks without a claim, while nothing waits for them
AGAIN_S = 0.2  # the delay before an unanswered call is repeated

LedgerInstruction = Claim | Release | Fail | MarkClaimed | MarkUnclaimed | Doubt


class Ledger(Protocol):
    """The part of `KeyService`, the ledger's client, that this module uses. To "execute" a key is to mark it."""

    def claim_future(self, pairs: Sequence[Pair]) -> Future[list[ClaimAnswer]]: ...
    def release_future(self, pairs: Sequence[Pair]) -> Future[list[bool]]: ...
    def fail_future(self, pairs: Sequence[Pair]) -> Future[list[bool]]: ...
    def execute_future(self, keys: Sequence[int] | Sequence[Pair], *, outcome: str) -> Future[list[ExecuteAnswer]]: ...
    def doubt_future(self, keys: Sequence[int], why: str) -> Future[list[int]]: ...
    def repeat_future(self, call_id: str) -> Future[Any]: ...
    def claim_of(self, key: int) -> Entry | None: ...


class CallKind(enum.StrEnum):  # a StrEnum, because its hash is faster than that of an Enum
    CLAIM = "claim"
    RELEASE = "release"
    FAIL = "fail"
    EXECUTE = "execute"
    EXECUTE_UNCLAIMED = "execute unclaimed"
    DOUBT = "doubt"


URGENT_KINDS = (CallKind.CLAIM, CallKind.RELEASE)
KINDS_WITHOUT_ATTEMPT = (CallKind.EXECUTE_UNCLAIMED, CallKind.DOUBT)
# Instructions with the same `Queue` share a call. The string is the outcome of a mark, or the reason for a doubt.
Queue = tuple[CallKind, str]
_FAST_PATH_MARKS: Queue = CallKind.EXECUTE_UNCLAIMED, "done"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Call:
    """One ledger call."""

    queue: Queue
    items: Sequence[Any]  # (key, after), (key, attempt), or keys

    def keys(self) -> Sequence[int]:
        return self.items if self.queue[0] in KINDS_WITHOUT_ATTEMPT else [key for key, _ in self.items]


class LedgerCalls:
    """Makes the ledger calls for the instructions passed to `add`, and turns the answers into `events`.

    `on_answer()` is called, on any thread, when a claim or a release has been answered.

    Attributes:
        is_awaited: Whether a caller or a handover may be waiting for marks. If not, they are sent less often.
        repeats: The number of repeated calls.
    """

    def __init__(self, ledger: Ledger, on_answer: Callable[[], None]) -> None:
        self._ledger, self._on_answer = ledger, on_answer
        self._unsent: dict[Queue, list[Any]] = {}
        self._in_flight: dict[Queue, int] = {}  # calls in flight
        self._due: dict[Queue, float] = {}  # the earliest time of each queue's next call
        self._answered: deque[tuple[_Call, Future[Any]]] = deque()  # filled by any thread
        self._retries: list[tuple[float, _Call, str]] = []  # when to repeat which call, and its ID
        self._unawaited_due = 0.0
        self.is_awaited = True
        self.repeats = 0

    def add(self, instruction: LedgerInstruction) -> None:
        match instruction:
            case Claim(pairs=pairs):
                self._enqueue((CallKind.CLAIM, ""), pairs)
            case Release(pairs=pairs):
                self._enqueue((CallKind.RELEASE, ""), pairs)
            case Fail(pairs=pairs):
                self._enqueue((CallKind.FAIL, ""), pairs)
            case MarkClaimed(pairs=pairs, outcome=outcome):
                self._enqueue((CallKind.EXECUTE, outcome), pairs)
            case MarkUnclaimed(keys=keys, outcome=outcome):
                self._enqueue((CallKind.EXECUTE_UNCLAIMED, outcome), keys)
            case Doubt(key=key, why=why):
                self._enqueue((CallKind.DOUBT, why), [key])
            case _:
                assert_never(instruction)

    def wait_s(self, now: float, longest_s: float) -> float:
        """Return how long the caller may sleep before it must call `send`, or poll `events` for answers."""
        if not (self._in_flight or self._unsent or self._retries):
            return longest_s
        if self._in_flight:
            longest_s = min(longest_s, GATHER_S)
        times = [self._due_at(queue, now) for queue in self._unsent if self._may_send(queue)]
        times += [at for at, _, _ in self._retries]
        return min([longest_s, *(max(0.0, at - now) for at in times)])

    def send(self, now: float) -> None:
        """Repeat the unanswered calls that are due, and start the calls of the queues that are due."""
        if not (self._unsent or self._retries):
            return
        if self._retries:
            due = [entry for entry in self._retries if entry[0] <= now]
            self._retries = [entry for entry in self._retries if entry[0] > now]
            for _, call, call_id in due:
                self._track(call, self._ledger.repeat_future(call_id))
        self._due = {queue: at for queue, at in self._due.items() if at > now}
        for queue in list(self._unsent):
            if self._due_at(queue, now) <= now:
                self._send(queue, now)

    def events(self, now: float) -> list[Event]:
        """Return the events for the answers that have arrived. Re-raises any error that is not a `ConsensusError`."""
        events: list[Event] = []
        if not self._answered:
            return events
        while self._answered:
            call, future = self._answered.popleft()
            self._in_flight[call.queue] -= 1
            if not self._in_flight[call.queue]:
                del self._in_flight[call.queue]
            error = future.exception()
            if error is None:
                events.append(self._event(call, future.result()))
            elif isinstance(error, OutcomeUnknown) and error.call_id is not None:
                self.repeats += 1
                self._retries.append((now + AGAIN_S, call, error.call_id))
            elif isinstance(error, ConsensusError):
                self.repeats += 1
                self._enqueue(call.queue, call.items)
                self._due[call.queue] = now + AGAIN_S
            else:
                raise error
        return events

    def _enqueue(self, queue: Queue, items: Sequence[Any]) -> None:
        self._unsent.setdefault(queue, []).extend(items)

    def _send(self, queue: Queue, now: float) -> None:
        items = self._unsent[queue]
        while items and self._may_send(queue):
            call = _Call(queue=queue, items=items[:CALL_KEYS_MAX])
            del items[: len(call.items)]
            self._track(call, self._start(call))
        if not items:
            del self._unsent[queue]
        if queue[0] not in URGENT_KINDS:
            self._due[queue] = now + GATHER_S
        if queue == _FAST_PATH_MARKS:
            self._unawaited_due = now + UNAWAITED_GATHER_S

    def _due_at(self, queue: Queue, now: float) -> float:
        """Return when a queue may next be sent. Marks of unclaimed successes wait longer while nothing awaits them."""
        due = self._due.get(queue, now)
        return due if self.is_awaited or queue != _FAST_PATH_MARKS else max(due, self._unawaited_due)

    def _may_send(self, queue: Queue) -> bool:
        return self._in_flight.get(queue, 0) < CALLS_IN_FLIGHT_MAX

    def _start(self, call: _Call) -> Future[Any]:
        kind, detail = call.queue
        match kind:
            case CallKind.CLAIM:
                return self._ledger.claim_future(call.items)
            case CallKind.RELEASE:
                return self._ledger.release_future(call.items)
            case CallKind.FAIL:
                return self._ledger.fail_future(call.items)
            case CallKind.EXECUTE:
                return self._ledger.execute_future(call.items, outcome=detail)
            case CallKind.EXECUTE_UNCLAIMED:
                return self._ledger.execute_future(call.keys(), outcome=detail)
            case CallKind.DOUBT:
                return self._ledger.doubt_future(call.keys(), detail)
            case _:
                assert_never(kind)

    def _track(self, call: _Call, future: Future[Any]) -> None:
        self._in_flight[call.queue] = self._in_flight.get(call.queue, 0) + 1
        future.add_done_callback(partial(self._done, call))

    def _done(self, call: _Call, future: Future[Any]) -> None:
        self._answered.append((call, future))
        if call.queue[0] in URGENT_KINDS:
            self._on_answer()

    def _event(self, call: _Call, answers: Any) -> Event:
        keys = call.keys()
        kind = call.queue[0]
        match kind:
            case CallKind.CLAIM:
                return ClaimAnswered(keys=keys, answers=answers, doubted=self._doubted(keys, answers))
            case CallKind.RELEASE:
                return ReleaseAnswered(keys=keys, owns=answers)
            case CallKind.FAIL:
                return FailAnswered(keys=keys, owns=answers)
            case CallKind.EXECUTE | CallKind.EXECUTE_UNCLAIMED:
                return MarkAnswered(keys=keys, answers=answers, outcome=call.queue[1])
            case CallKind.DOUBT:
                return DoubtAnswered(keys=keys, doubted=set(answers))
            case _:
                assert_never(kind)

    def _doubted(self, keys: Sequence[int], answers: Sequence[ClaimAnswer]) -> set[int]:
        """Return the HELD keys that are in doubt. The local replica gave the answers, so it is at least as recent."""
        held = [key for key, answer in zip(keys, answers, strict=True) if answer.kind is ClaimKind.HELD]
        entries = [entry for entry in map(self._ledger.claim_of, held) if entry is not None]
        return {entry.key for entry in entries if entry.state is ClaimState.IN_DOUBT}
