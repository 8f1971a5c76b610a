"""Tests of `LedgerCalls`, which batches the core's ledger calls and retries each until it is answered."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future
from typing import Any

import pytest

from quorate.cluster.node.lifecycle.events import (
    ClaimAnswered,
    DoubtAnswered,
    FailAnswered,
    MarkAnswered,
    ReleaseAnswered,
)
from quorate.cluster.node.lifecycle.instructions import Claim, Doubt, Fail, MarkClaimed, MarkUnclaimed, Release
from quorate.cluster.node.lifecycle.ledger_calls import (
    CALL_KEYS_MAX,
    GATHER_S,
    REPEAT_AFTER_S,
    UNAWAITED_GATHER_S,
    LedgerCalls,
)
from quorate.consensus import Claim as Entry
from quorate.consensus import ClaimKind, ConsensusError, Decision, ExecuteAnswer, NoQuorum, OutcomeUnknown, operations
from quorate.consensus.operations import Operation
from tests.ledger_driver import Driver


class FakeLedger:
    """A real ledger behind futures that the test resolves."""

    def __init__(self) -> None:
        self.driver = Driver(keys=10_000)
        self.session = self.driver.open("a")
        self.waiting: list[tuple[str, Operation[Any], Future[Any]]] = []
        self.lost: dict[str, Any] = {}

    def claim_future(self, pairs: Sequence[tuple[int, int]]) -> Future[Any]:
        return self._start("claim", operations.claim(pairs))

    def release_future(self, pairs: Sequence[tuple[int, int]]) -> Future[Any]:
        return self._start("release", operations.release(pairs))

    def fail_future(self, pairs: Sequence[tuple[int, int]]) -> Future[Any]:
        return self._start("fail", operations.fail(pairs))

    def execute_future(self, keys: Sequence[Any], *, outcome: str) -> Future[Any]:
        return self._start("execute", operations.execute(keys, outcome))

    def doubt_future(self, keys: Sequence[int], why: str) -> Future[Any]:
        return self._start("doubt", operations.doubt(keys, why))

    def repeat_future(self, call_id: str) -> Future[Any]:
        return self._start(f"repeat {call_id}", operations.barrier())

    def claim_of(self, key: int) -> Entry | None:
        return self.driver.machine.claims.get(key)

    def _start(self, name: str, operation: Operation[Any]) -> Future[Any]:
        future: Future[Any] = Future()
        self.waiting.append((name, operation, future))
        return future

    def answer(self) -> str:
        name, operation, future = self.waiting.pop(0)
        if name.startswith("repeat "):
            future.set_result(self.lost.pop(name[7:]))
        else:
            future.set_result(self.driver.do(operation, self.session))
        return name

    def lose(self, call_id: str) -> None:
        """Apply the oldest call, but lose its answer."""
        _, operation, future = self.waiting.pop(0)
        self.lost[call_id] = self.driver.do(operation, self.session)
        future.set_exception(OutcomeUnknown("no answer in time", call_id))

    def refuse(self, error: ConsensusError) -> None:
        self.waiting.pop(0)[2].set_exception(error)

    def names(self) -> list[str]:
        return [name for name, _, _ in self.waiting]


class Harness:
    def __init__(self) -> None:
        self.fake_ledger = FakeLedger()
        self.wakeups = 0
        self.calls = LedgerCalls(self.fake_ledger, self.wake)
        self.now = 50.0

    def wake(self) -> None:
        self.wakeups += 1

    def send(self, *instructions: Any) -> list[str]:
        for instruction in instructions:
            self.calls.add(instruction)
        self.calls.send(self.now)
        return self.fake_ledger.names()

    def answer(self) -> list[Any]:
        self.fake_ledger.answer()
        return list(self.calls.events(self.now))


def test_claims_are_batched_sent_immediately_and_their_answer_wakes_the_caller() -> None:
    harness = Harness()
    assert harness.send(Claim(pairs=[(1, 0)]), Claim(pairs=[(2, 0)])) == ["claim"]
    [event] = harness.answer()
    assert isinstance(event, ClaimAnswered)
    assert [(answer.kind, answer.attempt) for answer in event.answers] == [(ClaimKind.GO, 1)] * 2
    assert harness.wakeups == 1


def test_each_sort_of_answer_becomes_its_event() -> None:
    harness = Harness()
    harness.send(Claim(pairs=[(key, 0) for key in range(1, 6)]))
    harness.answer()
    harness.send(
        Release(pairs=[(1, 1)]),
        Fail(pairs=[(2, 1)]),
        MarkClaimed(pairs=[(3, 1)], outcome="dead"),
        MarkUnclaimed(keys=[7], outcome="done"),
        Doubt(key=4, why="who knows"),
    )
    events = [event for _ in range(5) for event in harness.answer()]
    assert events == [
        ReleaseAnswered(keys=[1], owns=[True]),
        FailAnswered(keys=[2], owns=[True]),
        MarkAnswered(keys=[3], answers=[ExecuteAnswer.NEW], outcome="dead"),
        MarkAnswered(keys=[7], answers=[ExecuteAnswer.NEW], outcome="done"),
        DoubtAnswered(keys=[4], doubted={4}),
    ]
    assert harness.fake_ledger.driver.machine.executed.outcome(3) == "dead"
    assert harness.fake_ledger.driver.machine.claims.in_doubt() == {4: ("who knows", 0)}


def test_a_mark_that_is_not_due_goes_before_the_next_claim() -> None:
    harness = Harness()
    harness.send(MarkClaimed(pairs=[(1, 0)], outcome="done"))
    assert harness.send(Claim(pairs=[(3, 0)]), MarkClaimed(pairs=[(2, 0)], outcome="done"))[1:] == ["execute", "claim"]


def test_marks_are_batched_briefly_after_each_call() -> None:
    harness = Harness()
    assert harness.send(MarkClaimed(pairs=[(1, 0)], outcome="done")) == ["execute"]
    assert harness.send(MarkClaimed(pairs=[(2, 0)], outcome="done")) == ["execute"]
    assert 0 < harness.calls.wait_s(harness.now, 1.0) <= GATHER_S
    harness.now += GATHER_S
    assert harness.send() == ["execute", "execute"]


@pytest.mark.parametrize("is_awaited_later", [False, True])
def test_marks_that_nothing_waits_for_are_sent_less_often(is_awaited_later: bool) -> None:
    harness = Harness()
    harness.calls.has_mark_waiters = False
    assert harness.send(MarkUnclaimed(keys=[1], outcome="done")) == ["execute"]
    harness.answer()
    harness.now += GATHER_S
    assert harness.send(MarkUnclaimed(keys=[2], outcome="done")) == []
    assert harness.calls.wait_s(harness.now, 1.0) == pytest.approx(UNAWAITED_GATHER_S - GATHER_S)
    if is_awaited_later:
        harness.calls.has_mark_waiters = True
    else:
        harness.now += UNAWAITED_GATHER_S
    assert harness.send() == ["execute"]


def test_an_unknown_outcome_is_repeated_under_its_id_and_gives_the_first_answer() -> None:
    harness = Harness()
    harness.send(Claim(pairs=[(1, 0)]))
    harness.fake_ledger.lose("call-7")
    assert harness.calls.events(harness.now) == []
    assert harness.send() == []
    harness.now += REPEAT_AFTER_S
    assert harness.send() == ["repeat call-7"]
    [event] = harness.answer()
    assert event.answers[0].kind is ClaimKind.GO


@pytest.mark.parametrize("error", [NoQuorum("nobody"), OutcomeUnknown("forgotten")])
def test_a_refusal_or_a_forgotten_id_leads_to_a_new_call(error: ConsensusError) -> None:
    harness = Harness()
    harness.send(Claim(pairs=[(1, 0)]))
    harness.fake_ledger.refuse(error)
    assert harness.calls.events(harness.now) == []
    assert harness.send() == []
    assert harness.calls.wait_s(harness.now, 1.0) == pytest.approx(REPEAT_AFTER_S)
    harness.now += REPEAT_AFTER_S
    assert harness.send() == ["claim"]
    assert harness.calls.repeats == 1


def test_a_held_key_that_is_in_doubt_is_reported_as_such() -> None:
    harness = Harness()
    harness.send(Claim(pairs=[(1, 0), (2, 0)]))
    harness.answer()
    harness.send(Doubt(key=2, why="who knows"))
    harness.answer()
    harness.send(Claim(pairs=[(1, 0), (2, 0)]))
    [event] = harness.answer()
    assert [answer.kind for answer in event.answers] == [ClaimKind.HELD] * 2
    assert event.doubted == {2}
    harness.fake_ledger.driver.do(operations.resolve([2], Decision.RETRY))
    harness.send(Claim(pairs=[(2, 0)]))
    [event] = harness.answer()
    assert event.answers[0].kind is ClaimKind.RESOLVED


def test_calls_are_few_and_of_bounded_size() -> None:
    harness = Harness()
    keys = range(1, 1 + 6 * CALL_KEYS_MAX)
    assert len(harness.send(MarkUnclaimed(keys=keys, outcome="done"))) == 4
    assert harness.calls.wait_s(harness.now, 1.0) > 0, "what has no room waits for an answer, not in circles"
    sizes = [call.size_bytes for _, call, _ in harness.fake_ledger.waiting]
    assert max(sizes) < 60_000


def test_an_unexpected_exception_propagates() -> None:
    harness = Harness()
    harness.send(Claim(pairs=[(1, 0)]))
    harness.fake_ledger.waiting.pop(0)[2].set_exception(ZeroDivisionError())
    with pytest.raises(ZeroDivisionError):
        harness.calls.events(harness.now)
