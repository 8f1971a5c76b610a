"""What a status says of a key that was claimed: the ledger's word goes before what nodes tell."""

from __future__ import annotations

from quorate.cluster.node.task_status.claim_status import claimed_status
from quorate.cluster.values.task import ProgressView, TaskState, TaskStatus
from quorate.consensus import Claim, ClaimState

WAITS = TaskStatus(key=7, state=TaskState.WAITING)
FAR = ProgressView(done=1, total=None, note="")
RUNS = TaskStatus(key=7, state=TaskState.RUNNING, node="n1", progress=FAR)


def claim(state: ClaimState) -> Claim:
    return Claim(key=7, after=1, attempt=2, session=5, state=state, disturbed=False)


def judged(status: TaskStatus, state: ClaimState, *, is_open: bool = True) -> TaskStatus:
    return claimed_status(status, claim(state), is_open=is_open, node="n1", why="bank away")


def test_a_failed_attempt_is_retrying_and_nobody_has_it() -> None:
    assert judged(WAITS, ClaimState.ENDED) == TaskStatus(key=7, state=TaskState.RETRYING, attempt=2)


def test_a_key_in_doubt_says_why_and_who_ran_it() -> None:
    assert judged(RUNS, ClaimState.IN_DOUBT) == TaskStatus(
        key=7, state=TaskState.IN_DOUBT, node="n1", error="bank away", attempt=2, session=5
    )


def test_a_claim_of_an_open_session_runs_there_also_where_no_node_told_of_it() -> None:
    assert judged(WAITS, ClaimState.HELD) == TaskStatus(key=7, state=TaskState.RUNNING, node="n1", attempt=2, session=5)
    assert judged(RUNS, ClaimState.HELD).progress == FAR


def test_a_claim_of_a_closed_session_waits_for_who_takes_it_over() -> None:
    assert judged(RUNS, ClaimState.HELD, is_open=False) == TaskStatus(
        key=7, state=TaskState.WAITING, node="n1", attempt=2, session=5
    )


def test_a_claim_that_was_withdrawn_says_nothing() -> None:
    assert judged(WAITS, ClaimState.RELEASED) == WAITS
