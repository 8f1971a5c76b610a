"""Claims, as docs/develop/consensus.md specifies them. tests/property/consensus/test_ledger_twin.py covers the whole table."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest

from quorate.consensus import operations
from quorate.consensus.ledger.claim import Claim, ClaimKind, ClaimState, Decision, Doubt
from quorate.consensus.ledger.packed.packed_map import PackedMap
from quorate.consensus.ledger.packed.packed_rows import PackedRows
from quorate.consensus.operations import ClaimAnswer
from tests.ledger_driver import Driver, Refusal


@pytest.fixture
def ledger() -> Driver:
    return Driver()


def claim(ledger: Driver, session: int, key: int, after: int) -> tuple[str, int, int]:
    [answer] = ledger.do(operations.claim([(key, after)]), session)
    return answer.kind.name, answer.attempt, answer.session


def test_a_retry_chain_raises_the_attempt_and_leaves_old_records_stale(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    assert claim(ledger, a, 5, 0) == ("GO", 1, a)
    assert claim(ledger, b, 5, 0) == ("HELD", 1, a)
    assert claim(ledger, b, 5, 1) == ("HELD", 1, a)  # its `fail` is on the way
    assert ledger.do(operations.fail([(5, 1)]), a) == [True]
    assert claim(ledger, b, 5, 0) == ("STALE", 1, a)
    assert claim(ledger, b, 5, 1) == ("GO", 2, b)
    assert ledger.do(operations.fail([(5, 1)]), a) == [False]
    assert ledger.do(operations.execute([(5, 2)]), b) == [operations.ExecuteAnswer.NEW]
    assert claim(ledger, a, 5, 1) == ("EXECUTED", 0, 0)
    assert len(ledger.machine.claims) == 0


def test_a_claim_is_recovered_only_after_its_session_was_closed(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    claim(ledger, a, 5, 0)
    assert claim(ledger, b, 5, 0) == ("HELD", 1, a)
    ledger.close(a)
    assert claim(ledger, b, 5, 0) == ("RECOVER", 2, b)
    assert claim(ledger, b, 5, 0) == ("HELD", 2, b)
    assert claim(ledger, b, 5, 1) == ("STALE", 2, b)  # a retry record of the attempt that was taken over


def test_keys_that_were_claimed_together_are_told_as_those_that_were_claimed_alone() -> None:
    """The ledger keeps them in another form."""
    together, alone = Driver(), Driver()
    keys = [3, 4, 5, 9, 70, 71]
    for ledger in (together, alone):
        a, b = ledger.open("a"), ledger.open("b")
        calls = [keys] if ledger is together else [[key] for key in keys]
        answers = [answer for call in calls for answer in ledger.do(operations.claim([(key, 0) for key in call]), a)]
        assert answers == [ClaimAnswer(kind=ClaimKind.GO, attempt=1, session=a)] * len(keys)
        assert not any(ledger.do(operations.release([(key, 1) for key in keys]), b))

    def shown(ledger: Driver) -> list[Any]:
        claims = ledger.machine.claims
        sections = [section for section in ledger.machine.freeze() if section[0].startswith("claims")]
        return [len(claims), list(claims.all()), claims.of(1), claims.read([2, 3, 71]), claims.get(9), sections]

    for change in (
        operations.fail([(3, 1)]),
        operations.execute([(4, 1), (5, 1)]),
        operations.execute([70]),
        operations.claim([(9, 0), (10, 0)]),  # one is held, so each is looked at
        operations.doubt([9], "why"),
        operations.execute([(10, 1), (71, 1)]),
    ):
        assert shown(together) == shown(alone)
        assert together.do(change, 1) == alone.do(change, 1)
    assert shown(together) == shown(alone)
    assert [claim.key for claim in together.machine.claims.all()] == [3, 9]


def test_a_claim_goes_to_the_session_that_is_open_though_another_asked_in_the_same_call(ledger: Driver) -> None:
    a = ledger.open("a")
    answers = ledger.do(operations.claim([(9, 0), (3, 0), (9, 0)]), a)
    assert answers == [
        ClaimAnswer(kind=ClaimKind.GO, attempt=1, session=a),
        ClaimAnswer(kind=ClaimKind.GO, attempt=1, session=a),
        ClaimAnswer(kind=ClaimKind.GO, attempt=1, session=a),  # one key asked twice in a call is one claim
    ]


def test_a_first_run_that_was_not_claimed_counts_as_an_attempt(ledger: Driver) -> None:
    """Else the retry record of the next attempt would have the `after` of this one, and be stale."""
    a = ledger.open("a")
    assert claim(ledger, a, 5, 1) == ("GO", 2, a)
    ledger.do(operations.fail([(5, 2)]), a)
    assert claim(ledger, a, 5, 2) == ("GO", 3, a)


def test_a_released_claim_may_go_again_under_a_new_attempt(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    claim(ledger, a, 5, 0)
    assert ledger.do(operations.release([(5, 2)]), a) == [False]
    assert ledger.do(operations.release([(5, 1)]), b) == [False]
    assert ledger.do(operations.release([(5, 1), (6, 1)]), a) == [True, False]
    assert claim(ledger, b, 5, 0) == ("GO", 2, b)


def test_releasing_a_recovered_claim_does_not_hide_that_an_attempt_may_have_run(ledger: Driver) -> None:
    a, b, c = ledger.open("a"), ledger.open("b"), ledger.open("c")
    claim(ledger, a, 5, 0)
    ledger.close(a)
    claim(ledger, b, 5, 0)
    ledger.do(operations.release([(5, 2)]), b)
    assert claim(ledger, c, 5, 0) == ("RECOVER", 3, c)


def test_a_key_in_doubt_waits_for_an_operator_even_when_its_session_ends(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    claim(ledger, a, 5, 0)
    assert ledger.do(operations.doubt([5, 6], "mail box unreachable"), b) == []
    ledger.time_ms = 7
    assert ledger.do(operations.doubt([5, 6], "mail box unreachable"), a) == [5]
    assert ledger.machine.claims.in_doubt() == {5: Doubt("mail box unreachable", 7)}
    ledger.close(a)
    assert claim(ledger, b, 5, 0) == ("HELD", 1, a)
    assert ledger.do(operations.resolve([5, 6], Decision.RETRY)) == [5]
    assert ledger.machine.claims.in_doubt() == {}
    assert claim(ledger, b, 5, 0) == ("RESOLVED", 2, b)


def test_the_word_of_an_operator_stays_until_a_run_may_have_begun_after_it(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    for key in (4, 5):
        claim(ledger, a, key, 3)
    ledger.do(operations.doubt([4, 5], "?"), a)
    ledger.do(operations.resolve([4, 5], Decision.RETRY))
    assert claim(ledger, b, 5, 3) == ("RESOLVED", 5, b)
    ledger.do(operations.release([(5, 5)]), b)
    ledger.reload()
    assert claim(ledger, b, 5, 3) == ("RESOLVED", 6, b)
    assert claim(ledger, a, 5, 3) == ("HELD", 6, b)
    assert claim(ledger, b, 4, 3) == ("RESOLVED", 5, b)
    ledger.do(operations.fail([(4, 5)]), b)
    assert claim(ledger, b, 4, 5) == ("GO", 6, b)
    ledger.close(b)
    assert [claim(ledger, a, key, after)[0] for key, after in ((4, 5), (5, 3))] == ["RECOVER", "RECOVER"]


def test_whoever_watches_keys_in_doubt_sees_a_number_grow_when_one_is_not_any_more(ledger: Driver) -> None:
    a, claims = ledger.open("a"), ledger.machine.claims
    seen = [claims.doubts_ended]
    steps: list[operations.Operation[Any]] = [
        operations.claim([(key, 0) for key in (3, 4, 5)]),
        operations.doubt([3, 4, 5], "?"),
        operations.resolve([3], Decision.RETRY),
        operations.resolve([4], Decision.EXECUTED),
        operations.execute([(5, 1)]),
    ]
    for step in steps:
        ledger.do(step, a)
        seen.append(claims.doubts_ended)
    assert seen == [0, 0, 0, 1, 2, 3]
    claims.load(list(claims.freeze()), claims.version)
    assert claims.doubts_ended == 4


def test_claims_of_a_snapshot_of_the_first_version_are_read(ledger: Driver) -> None:
    """Three bits below the session, and reasons without a time."""
    a, b = ledger.open("a"), ledger.open("b")
    rows, whys = PackedRows(), PackedMap[int]()
    word = 2 << 32 | 3  # after 2, attempt 3
    rows.change([(4, (word, a << 3 | ClaimState.RELEASED | 4)), (5, (word, a << 3 | ClaimState.IN_DOUBT))])
    whys.put(5, "mail box unreachable")
    parts = [("rows", rows.freeze()), ("whys", whys.freeze())]
    pieces = [msgpack.packb([name, piece]) for name, stored in parts for piece in stored]
    for machine in (ledger.machine, ledger.twin):
        machine.claims.load(pieces, 1)
    assert list(ledger.machine.claims.all()) == [
        Claim(4, 2, 3, a, ClaimState.RELEASED, True),
        Claim(5, 2, 3, a, ClaimState.IN_DOUBT, False),
    ]
    assert ledger.machine.claims.in_doubt() == {5: Doubt("mail box unreachable", 0)}
    assert claim(ledger, b, 4, 2) == ("RECOVER", 4, b)


def test_an_operator_may_say_that_it_was_done(ledger: Driver) -> None:
    a = ledger.open("a")
    claim(ledger, a, 5, 0)
    ledger.do(operations.doubt([5], "?"), a)
    assert ledger.do(operations.resolve([5], Decision.EXECUTED)) == [5]
    assert claim(ledger, a, 5, 0) == ("EXECUTED", 0, 0)
    assert ledger.machine.claims.of(a) == []


def test_recovery_finds_what_stands_under_a_closed_session(ledger: Driver) -> None:
    a = ledger.open("a")
    for key in (3, 4, 5):
        claim(ledger, a, key, 0)
    ledger.do(operations.fail([(4, 1)]), a)
    ledger.close(a)
    assert [(each.key, each.attempt, each.state) for each in ledger.machine.claims.of(a)] == [
        (3, 1, ClaimState.HELD),
        (5, 1, ClaimState.HELD),
    ]
    ledger.reload()
    assert ledger.twin.claims.of(a) == ledger.machine.claims.of(a)


@pytest.mark.parametrize(
    "operation", [operations.release([(5, 1)]), operations.fail([(5, 1)]), operations.doubt([5], "?")]
)
def test_a_closed_session_changes_no_claim(ledger: Driver, operation: operations.Operation[list[object]]) -> None:
    a = ledger.open("a")
    claim(ledger, a, 5, 0)
    ledger.close(a)
    with pytest.raises(Refusal, match="is closed"):
        ledger.do(operation, a)
    assert [each.state for each in ledger.machine.claims.of(a)] == [ClaimState.HELD]


def test_a_key_without_an_attempt_left_is_refused_and_its_neighbours_are_not_claimed(ledger: Driver) -> None:
    a = ledger.open("a")
    with pytest.raises(Refusal, match="no attempt left"):
        ledger.do(operations.claim([(5, 0), (6, (1 << 31) - 1)]), a)
    assert len(ledger.machine.claims) == 0


def test_an_acknowledgment_outlasts_takeovers_releases_and_snapshots_until_the_mark(ledger: Driver) -> None:
    a, b = ledger.open("a"), ledger.open("b")
    ledger.do(operations.claim([(5, 0), (6, 0)]), a)
    ledger.do(operations.acknowledge([(5, 1)]), a)
    assert claim(ledger, b, 5, 0) == ("HELD", 1, a)
    ledger.close(a)
    ledger.reload()
    assert (claim(ledger, b, 5, 0), claim(ledger, b, 6, 0)) == (("ACKNOWLEDGED", 2, b), ("RECOVER", 2, b))
    ledger.do(operations.release([(5, 2)]), b)
    assert claim(ledger, b, 5, 0) == ("ACKNOWLEDGED", 3, b)
    assert ledger.do(operations.execute([(5, 3)], "abandoned"), b) == [operations.ExecuteAnswer.NEW]
    assert ledger.machine.claims.get(5) is None


@pytest.mark.parametrize(("has_failed", "kind"), [(True, "GO"), (False, "RECOVER")])
def test_a_retry_starts_unacknowledged(ledger: Driver, has_failed: bool, kind: str) -> None:
    a, b, c = ledger.open("a"), ledger.open("b"), ledger.open("c")
    claim(ledger, a, 5, 0)
    ledger.do(operations.acknowledge([(5, 1)]), a)
    if has_failed:
        ledger.do(operations.fail([(5, 1)]), a)
    ledger.close(a)
    assert claim(ledger, b, 5, 1) == (kind, 2, b)
    ledger.close(b)
    assert claim(ledger, c, 5, 1) == ("RECOVER", 3, c)


def test_an_acknowledgment_applies_only_to_its_own_attempt(ledger: Driver) -> None:
    a = ledger.open("a")
    for key in (5, 6):
        claim(ledger, a, key, 1)
    ledger.do(operations.acknowledge([(5, 1), (6, 2), (6, 1), (7, 1)]), a)
    assert [(each.key, each.acknowledged) for each in ledger.machine.claims.all()] == [(5, False), (6, True)]
    ledger.close(a)
    with pytest.raises(Refusal, match="closed"):
        ledger.do(operations.acknowledge([(5, 2)]), a)
