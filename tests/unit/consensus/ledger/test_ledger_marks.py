"""Marks: what is new, already, late or overtaken; what can be cancelled; which double effects are possible."""

from __future__ import annotations

import sys
from typing import Any

import msgpack
import pytest

from quorate.consensus import operations
from quorate.consensus.ledger.claim import Decision
from quorate.consensus.ledger.executed import Outcome
from quorate.consensus.ledger.marks import DOUBLE_EFFECTS_KEPT, WINNERS_KEPT, CancelKind, DoubleEffect
from quorate.consensus.ledger.packed.sharded_bitmap import from_ranges
from quorate.consensus.operations import CancelAnswer, ExecuteAnswer, Operation
from tests.ledger_driver import Driver, Refusal

NEW, ALREADY, LATE, OVERTAKEN = ExecuteAnswer


@pytest.fixture
def ledger() -> Driver:
    return Driver(keys=100_000)


def test_a_mark_is_new_once(ledger: Driver) -> None:
    a = ledger.open("a")
    assert ledger.do(operations.execute([5, 7, 6, 5]), a) == [NEW] * 4  # one call is one effect
    assert ledger.do(operations.execute([8, 7], Outcome.DEAD), a) == [NEW, ALREADY]
    assert [ledger.machine.executed.outcome(key) for key in (7, 8)] == [Outcome.DONE, Outcome.DEAD]


def test_a_mark_of_a_closed_session_is_late_and_truth_while_nobody_else_has_claimed(ledger: Driver) -> None:
    a = ledger.open("a")
    ledger.do(operations.claim([(5, 0)]), a)
    ledger.close(a)
    assert ledger.do(operations.execute([4, 5, 6]), a) == [LATE] * 3
    assert len(ledger.machine.claims) == 0
    assert ledger.machine.marks.double_effect_count == 0


def test_a_mark_of_a_claim_counts_whichever_session_of_the_node_brings_it(ledger: Driver) -> None:
    old = ledger.open("a")
    ledger.do(operations.claim([(5, 0)]), old)
    new = ledger.open("a", new_life=False)
    assert ledger.do(operations.execute([(5, 1), (6, 1)]), new) == [LATE, NEW]


def test_after_a_takeover_the_late_mark_is_a_possible_double_effect_and_no_mark(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    ledger.do(operations.claim([(5, 0), (6, 0)]), a)
    ledger.close(a)
    ledger.do(operations.claim([(5, 0), (6, 0)]), b)
    for time_ms in (70, 80):  # said twice it is one
        ledger.time_ms = time_ms
        assert ledger.do(operations.execute([(5, 1)]), a) == [OVERTAKEN]
    assert ledger.do(operations.execute([4, 6]), a) == [LATE, OVERTAKEN]
    assert 5 not in ledger.machine.executed
    assert ledger.machine.marks.double_effects() == [DoubleEffect(5, a, 1, b, 2, 70), DoubleEffect(6, a, 0, b, 2, 80)]
    assert ledger.do(operations.execute([(5, 2)]), b) == [NEW]


def test_a_late_mark_after_the_taker_has_marked_is_a_possible_double_effect_too(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    ledger.do(operations.claim([(5, 0)]), a)
    ledger.close(a)
    ledger.do(operations.claim([(5, 0)]), b)
    ledger.do(operations.execute([(5, 2)]), b)
    assert ledger.do(operations.execute([(5, 2)]), b) == [ALREADY]
    assert ledger.machine.marks.double_effect_count == 0
    assert ledger.do(operations.execute([(5, 1)]), a) == [ALREADY]
    assert ledger.machine.marks.double_effects() == [DoubleEffect(5, a, 1, b, 2, 0)]
    ledger.reload()
    assert ledger.twin.marks.double_effects() == [DoubleEffect(5, a, 1, b, 2, 0)]


def test_a_late_mark_of_a_key_that_an_operator_let_run_again_is_a_possible_double_effect(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    ledger.do(operations.claim([(5, 0)]), a)
    ledger.close(a)
    ledger.do(operations.claim([(5, 0)]), b)
    ledger.do(operations.doubt([5], "?"), b)
    ledger.do(operations.resolve([5], Decision.RETRY))
    ledger.do(operations.claim([(5, 0)]), b)
    ledger.do(operations.execute([(5, 3)]), b)
    assert ledger.do(operations.execute([(5, 1)]), a) == [ALREADY]
    assert ledger.machine.marks.double_effects() == [DoubleEffect(5, a, 1, b, 3, 0)]


def test_marks_of_a_snapshot_of_the_first_version_are_read(ledger: Driver) -> None:
    a = ledger.open("a")
    pieces = [msgpack.packb([7, [[5, 3, 1], [6, 3, 0]], [[8, 2]]])]
    for machine in (ledger.machine, ledger.twin):
        machine.marks.load(pieces, 1)
        machine.executed.mark(from_ranges([8, 9]), Outcome.DONE)
    assert ledger.do(operations.execute([(8, 1)]), a) == [ALREADY]
    assert ledger.machine.marks.double_effects() == [
        DoubleEffect(5, 3, 1),
        DoubleEffect(6, 3, 0),
        DoubleEffect(8, a, 1, 0, 2, 0),
    ]
    assert ledger.machine.marks.double_effect_count == 8


def test_an_open_session_may_mark_what_another_has_claimed_as_at_least_once_does(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    ledger.do(operations.claim([(5, 0)]), b)
    assert ledger.do(operations.execute([5]), a) == [NEW]
    assert ledger.do(operations.execute([(5, 1)]), b) == [ALREADY]
    assert dict(ledger.machine.sessions.items())[b].claims == 0


def test_an_attempt_that_was_never_given_out_marks_nothing(ledger: Driver) -> None:
    a = ledger.open("a")
    ledger.do(operations.claim([(5, 0)]), a)
    with pytest.raises(Refusal, match="attempt 2 of key 5"):
        ledger.do(operations.execute([(4, 1), (5, 2)]), a)
    assert len(ledger.machine.executed) == 0


def test_lists_for_people_are_bounded_and_the_count_goes_on(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    keys = range(1, WINNERS_KEPT + 5_000)
    for start in range(0, len(keys), 4000):
        part = keys[start : start + 4000]
        ledger.do(operations.claim([(key, 0) for key in part]), a)
    ledger.close(a)
    for start in range(0, len(keys), 4000):
        part = keys[start : start + 4000]
        ledger.do(operations.claim([(key, 0) for key in part]), b)
        ledger.do(operations.execute([(key, 2) for key in part]), b)
    ledger.do(operations.execute([(1, 1)]), a)  # forgotten who won
    assert ledger.machine.marks.double_effect_count == 0
    late = [(key, 1) for key in keys[-(DOUBLE_EFFECTS_KEPT + 100) :]]
    ledger.do(operations.execute(late), a)
    assert ledger.machine.marks.double_effect_count == DOUBLE_EFFECTS_KEPT + 100
    assert len(ledger.machine.marks.double_effects()) == DOUBLE_EFFECTS_KEPT


def test_only_what_nobody_has_claimed_is_cancelled(ledger: Driver) -> None:
    a = ledger.open("a")
    ledger.do(operations.execute([1]), a)
    ledger.do(operations.claim([(2, 0), (3, 0)]), a)
    ledger.do(operations.fail([(3, 1)]), a)
    cancelled = CancelAnswer(kind=CancelKind.CANCELLED, session=None)
    expected = [
        cancelled,
        CancelAnswer(kind=CancelKind.TOO_LATE, session=None),
        CancelAnswer(kind=CancelKind.RUNNING, session=a),
        cancelled,
    ]
    for _ in range(2):
        assert ledger.do(operations.cancel([4, 1, 2, 3])) == expected
    assert [ledger.machine.executed.outcome(key) for key in (3, 4)] == [Outcome.CANCELLED] * 2
    with pytest.raises(Refusal, match="never"):
        ledger.do(operations.cancel([100_001]))


@pytest.mark.parametrize(
    ("before", "ending"),
    [
        ([], operations.execute([5])),
        ([], operations.execute([(5, 1)])),
        ([operations.fail([(5, 1)]), operations.claim([(5, 1)])], operations.execute([(5, 2)])),
        ([operations.fail([(5, 1)])], operations.cancel([5])),
        ([operations.doubt([5], "unknown")], operations.resolve([5], Decision.EXECUTED)),
    ],
    ids=["unclaimed", "first attempt", "later attempt", "cancel", "resolve"],
)
def test_another_thread_always_sees_a_claim_or_a_mark(
    ledger: Driver, before: list[Operation[Any]], ending: Operation[Any]
) -> None:
    """The dispatcher starts a key without a claim if it sees neither, and the Raft thread can be paused anywhere."""
    session, machine = ledger.open("a"), ledger.machine
    for operation in (operations.claim([(5, 0)]), *before):
        ledger.do(operation, session)
    seen: set[bool] = set()
    sys.setprofile(lambda *_: seen.add(machine.claims.read([5]) != [None] or bool(machine.executed.among([5]))))
    try:
        ledger.do(ending, session)
    finally:
        sys.setprofile(None)
    assert 5 in machine.executed
    assert seen == {True}
