"""Tests of the `TaskLife` core: scripted event sequences, and a property test of the order of its instructions."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.node.lifecycle.events import (
    CancelsChanged,
    CheckAnswered,
    ClaimAnswered,
    Cleared,
    DoubtAnswered,
    FailAnswered,
    LeaseChanged,
    MarkAnswered,
    RecordsArrived,
    ReleaseAnswered,
    Revoked,
    RunsAcknowledged,
    RunsEnded,
    RunsLasted,
    RunsSucceeded,
    SessionOpened,
    Stopping,
    Tick,
    WorkerHeard,
    WriteAcked,
)
from quorate.cluster.node.lifecycle.instructions import (
    Acknowledge,
    Check,
    Claim,
    Clear,
    Complete,
    Doubt,
    Fail,
    GiveBack,
    Instruction,
    MarkClaimed,
    MarkUnclaimed,
    Release,
    Run,
    Stop,
    StoreDead,
    StoreResults,
    StoreRetry,
)
from quorate.cluster.node.lifecycle.live_task import Disposal, Ending, Record, RunEnd, State, Terms
from quorate.cluster.node.lifecycle.run_rules import SUSPECTED
from quorate.cluster.node.lifecycle.suspects import PROBATION_S, Interruption
from quorate.cluster.node.lifecycle.task_life import Stray, TaskLife
from quorate.cluster.node.retries.retry_record import Suspicion
from quorate.cluster.values.formats.lost_result import LOST_RESULT
from quorate.cluster.values.formats.owner_record import LedgerLoss
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin, Source
from quorate.consensus import TAKEN, ClaimAnswer, ClaimKind, ExecuteAnswer, Outcome
from quorate.executor import Answer, Guarantee, Task
from quorate.executor.retries import ATTEMPTS_MAX
from tests.dispatch.deliveries import Deliveries
from tests.life_invariants import check_invariants

ORIGIN = RecordOrigin(QueueId("h"), "t", 0, 1)
LATER = RecordOrigin(QueueId("h"), "t", 0, 2)
ONCE = Terms(guarantee=Guarantee.EXACTLY_ONCE)
LEAST = Terms(guarantee=Guarantee.AT_LEAST_ONCE)
MOST = Terms(guarantee=Guarantee.AT_MOST_ONCE)
SESSION = 5


def record(
    key: int = 1, *, terms: Terms = ONCE, after: int = 0, offset: int = 10, origin: RecordOrigin = ORIGIN
) -> Record:
    return Record(Task(key, key, 1, "h", b"a"), after, origin, offset, terms)


def unclaimed(key: int = 1, *, offset: int = 10, origin: RecordOrigin = ORIGIN) -> Record:
    return record(key, terms=LEAST, offset=offset, origin=origin)._replace(needs_claim=False, value=b"value")


def task(attempt: int, key: int = 1) -> Task:
    return Task(key, key, attempt, "h", b"a")


def run(attempt: int, key: int = 1, *, session: int = SESSION, is_only: bool = False, needs_lease: bool = True) -> Run:
    failures = ATTEMPTS_MAX if is_only else None
    return Run(
        tasks=[task(attempt, key)._replace(lease=session if needs_lease and not is_only else 0, failures=failures)],
        session=session,
    )


def claimed(kind: ClaimKind, attempt: int = 1, *, key: int = 1, session: int = SESSION) -> ClaimAnswered:
    return ClaimAnswered(keys=[key], answers=[ClaimAnswer(kind=kind, attempt=attempt, session=session)])


def ended(ending: Ending, retry_after_s: float | None = None) -> RunsEnded:
    return RunsEnded(endings=[RunEnd(key=1, ending=ending, error="why", retry_after_s=retry_after_s)])


class Flow:
    """A `TaskLife` core with an open session and a manual clock."""

    def __init__(self, *records: Record) -> None:
        self.core, self.deliveries = TaskLife(), Deliveries()
        self.now = 100.0
        self.handle(SessionOpened(session=SESSION))
        if records:
            self.handle(RecordsArrived(records=records))

    def handle(self, *events: object) -> list[Instruction]:
        """Handle the events and return the instructions for the last one."""
        out: list[Instruction] = []
        for event in events:
            out = self.core.handle(event, self.now)  # type: ignore[arg-type]
            check_invariants(self.core)
            self.deliveries.check(event, out, self.core)  # type: ignore[arg-type]
        return out

    def tick(self) -> list[Instruction]:
        due = self.core.next_due()
        assert due is not None
        self.now = due
        return self.handle(Tick())


def execute(outcome: str = "done", attempt: int = 1) -> list[Instruction]:
    return [MarkClaimed(pairs=[(1, attempt)], outcome=outcome)]


DONE_OFFSET: list[Instruction] = [Complete(origin=ORIGIN, offsets=[10])]
GIVEN_BACK: list[Instruction] = [GiveBack(origin=ORIGIN, offsets=[10])]
NEW = MarkAnswered(keys=[1], answers=[ExecuteAnswer.NEW])


def test_a_first_undisturbed_run_is_claimed_run_marked_and_completed_in_this_order() -> None:
    flow = Flow()
    assert flow.handle(RecordsArrived(records=[record()])) == [Claim(pairs=[(1, 0)])]
    assert flow.handle(claimed(ClaimKind.GO)) == [run(1)]
    assert flow.handle(RunsSucceeded(keys=[1])) == execute()
    assert flow.handle(NEW) == DONE_OFFSET
    assert len(flow.core) == 0


def test_a_result_is_stored_before_the_mark() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(RunsSucceeded(keys=[1], results=[b"r"])) == [StoreResults(keys=(1,), results=(b"r",))]
    assert flow.handle(WriteAcked(keys=[1])) == execute()


def test_an_always_checked_task_is_checked_before_its_first_run() -> None:
    """It does not wait for `settle_s`, because no earlier attempt can have an effect in flight."""
    flow = Flow(record(terms=Terms(guarantee=Guarantee.EXACTLY_ONCE, is_always_checked=True, settle_s=60.0)))
    assert flow.handle(claimed(ClaimKind.GO)) == [Check(tasks=[task(1)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.NOT_DONE)) == [run(1)]


@pytest.mark.parametrize(("kind", "after"), [(ClaimKind.RECOVER, 0), (ClaimKind.GO, 1)])
def test_a_task_that_may_have_run_is_checked_and_marked_with_a_lost_result_if_done(kind: ClaimKind, after: int) -> None:
    flow = Flow(record(after=after))
    assert flow.handle(claimed(kind, 2)) == [Check(tasks=[task(2)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.DONE)) == [StoreResults(keys=(1,), results=(LOST_RESULT,))]
    assert flow.handle(WriteAcked(keys=[1])) == execute(attempt=2)


def test_a_task_of_a_handler_that_returns_none_has_no_result_to_lose() -> None:
    flow = Flow(record(terms=replace(ONCE, returns_none=True)))
    flow.handle(claimed(ClaimKind.RECOVER, 2))
    assert flow.handle(CheckAnswered(key=1, answer=Answer.DONE)) == execute(attempt=2)


def test_a_task_whose_check_is_returned_unstarted_releases_its_claim() -> None:
    flow = Flow(record())
    assert flow.handle(claimed(ClaimKind.RECOVER, 2)) == [Check(tasks=[task(2)])]
    flow.handle(RunsEnded(endings=[RunEnd(1, Ending.RETURNED)]))
    assert flow.core.state(1) is State.RELEASING


def test_after_a_lost_ledger_old_keys_are_checked_first_and_new_ones_are_not() -> None:
    flow = Flow()
    flow.core.lose_ledger(LedgerLoss(0, 2))
    flow.handle(RecordsArrived(records=[record(), record(2, offset=11)]))
    assert flow.handle(claimed(ClaimKind.GO)) == [Check(tasks=[task(1)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.DONE), WriteAcked(keys=[1])) == execute()
    assert flow.handle(claimed(ClaimKind.GO, key=2)) == [run(1, key=2)]
    flow = Flow()
    flow.core.lose_ledger(LedgerLoss(0, 2))
    flow.handle(RecordsArrived(records=[record(terms=MOST)]))
    assert flow.handle(claimed(ClaimKind.GO)) == [run(1, is_only=True)]


def test_after_a_lost_ledger_an_at_most_once_task_that_was_due_is_abandoned() -> None:
    flow = Flow()
    flow.core.lose_ledger(LedgerLoss(0, 2, due=(1, 2)))
    flow.handle(RecordsArrived(records=[record(terms=MOST)]))
    [dead] = flow.handle(claimed(ClaimKind.GO))
    assert "abandoned: the task was due when the ledger was lost" in repr(dead)


@pytest.mark.parametrize(("kind", "after"), [(ClaimKind.GO, 0), (ClaimKind.RECOVER, 0), (ClaimKind.GO, 1)])
def test_the_retry_of_a_dead_task_runs_only_if_none_of_its_keys_has_had_an_effect(kind: ClaimKind, after: int) -> None:
    flow = Flow(record(after=after)._replace(retry_of=(9, 7)))
    assert flow.handle(claimed(kind, 2)) == [Check(tasks=[task(2)._replace(key=9)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.NOT_DONE)) == [Check(tasks=[task(2)._replace(key=7)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.NOT_DONE)) == [Check(tasks=[task(2)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.NOT_DONE)) == [run(2)]


def test_an_unknown_answer_for_one_key_repeats_the_round_unless_another_key_is_done() -> None:
    flow = Flow(record()._replace(retry_of=(9,)))
    flow.handle(claimed(ClaimKind.GO))
    flow.handle(CheckAnswered(key=1, answer=Answer.UNKNOWN))
    assert flow.handle(CheckAnswered(key=1, answer=Answer.NOT_DONE)) == []
    assert flow.tick() == [Check(tasks=[task(1)._replace(key=9)])]
    flow.handle(CheckAnswered(key=1, answer=Answer.UNKNOWN))
    flow.handle(CheckAnswered(key=1, answer=Answer.DONE), WriteAcked(keys=[1]))
    assert flow.core.state(1) is State.MARKING


def test_a_check_that_only_observes_waits_until_effects_have_settled() -> None:
    flow = Flow(record(terms=Terms(guarantee=Guarantee.EXACTLY_ONCE, settle_s=7.0)))
    assert flow.handle(claimed(ClaimKind.RECOVER, 2)) == []
    assert flow.core.next_due() == 107.0
    assert flow.tick() == [Check(tasks=[task(2)])]


def test_a_task_whose_check_stays_unknown_is_put_in_doubt_and_given_back() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.RECOVER, 2))
    out: list[Instruction] = [Check(tasks=[task(2)])]
    asked = 1
    while out == [Check(tasks=[task(2)])]:
        if out := flow.handle(CheckAnswered(key=1, answer=Answer.UNKNOWN, why="no mail box")):
            break
        out = flow.tick()
        asked += 1
    assert out == [Doubt(key=1, why="no mail box")]
    assert 10 < asked < 25
    assert 700.0 <= flow.now < 800.0
    assert flow.handle(DoubtAnswered(keys=[1], doubted={1})) == GIVEN_BACK


def test_a_failure_stores_the_retry_then_fails_the_claim_then_completes_the_offset() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(ended(Ending.FAILED, 3.0)) == [
        StoreRetry(key=1, attempt=1, after_s=3.0, is_counted=True, error="why")
    ]
    assert flow.handle(WriteAcked(keys=[1])) == [Fail(pairs=[(1, 1)])]
    assert flow.handle(FailAnswered(keys=[1], owns=[True])) == DONE_OFFSET


def test_a_failure_without_a_retry_is_dead_before_it_is_marked() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO, 4))
    assert flow.handle(ended(Ending.FAILED)) == [StoreDead(key=1, attempt=4, reason="why", error="why")]
    assert flow.handle(WriteAcked(keys=[1])) == execute("dead", 4)


def test_a_lost_run_costs_no_attempt_and_does_not_run_again_under_its_number() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(ended(Ending.LOST, 3.0)) == [
        StoreRetry(key=1, attempt=1, after_s=0.0, is_counted=False, error="why")
    ]


@pytest.mark.parametrize("ending", [Ending.RETURNED, Ending.MISSING])
@pytest.mark.parametrize("terms", [ONCE, MOST])
def test_a_task_that_never_started_is_released_and_then_given_back(terms: Terms, ending: Ending) -> None:
    flow = Flow(record(terms=terms))
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(ended(ending)) == [Release(pairs=[(1, 1)])]
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == GIVEN_BACK


def test_a_cancelled_task_that_never_started_is_claimed_again_and_marked() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO), CancelsChanged(keys={1}), ended(Ending.RETURNED))
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == [Claim(pairs=[(1, 0)])]
    assert flow.handle(claimed(ClaimKind.GO, 2)) == execute("cancelled", 2)


def test_a_cancelled_run_is_marked_cancelled() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(ended(Ending.CANCELLED)) == execute("cancelled")


def test_an_unwanted_task_is_marked_where_it_would_run() -> None:
    flow = Flow(record(terms=LEAST))
    assert flow.handle(CancelsChanged(keys={1})) == []
    assert flow.handle(claimed(ClaimKind.GO)) == execute("cancelled")
    assert flow.handle(NEW) == DONE_OFFSET


def test_an_unwanted_task_that_may_have_had_its_effect_is_checked_before_it_is_called_cancelled() -> None:
    for answer, outcome in ((Answer.DONE, "done"), (Answer.NOT_DONE, "cancelled")):
        flow = Flow(record())
        flow.handle(CancelsChanged(keys={1}))
        assert flow.handle(claimed(ClaimKind.RECOVER, 2)) == [Check(tasks=[task(2)])]
        stored = [WriteAcked(keys=[1])] if answer is Answer.DONE else []
        assert flow.handle(CheckAnswered(key=1, answer=answer), *stored) == execute(outcome, 2)


@pytest.mark.parametrize("terms", [LEAST, MOST])
@pytest.mark.parametrize("ending", [Ending.CANCELLED, Ending.FAILED, Ending.DIED, Ending.LOST])
def test_an_unwanted_run_that_did_not_succeed_is_not_tried_again(terms: Terms, ending: Ending) -> None:
    flow = Flow(record(terms=terms))
    flow.handle(claimed(ClaimKind.GO), CancelsChanged(keys={1}))
    assert flow.handle(ended(ending, 1.0)) == execute("cancelled")


def test_an_interrupted_exactly_once_run_is_retried_so_that_it_is_checked() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO), CancelsChanged(keys={1}))
    (retry,) = flow.handle(ended(Ending.CANCELLED))
    assert isinstance(retry, StoreRetry)
    assert (retry.after_s, retry.is_counted) == (0.0, False)


def test_an_unwanted_run_that_succeeds_is_done() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO), CancelsChanged(keys={1}))
    assert flow.handle(RunsSucceeded(keys=[1])) == execute()


def test_an_expired_first_attempt_is_marked_expired_and_an_expired_retry_is_dead() -> None:
    first = Flow(record())
    first.handle(claimed(ClaimKind.GO))
    assert first.handle(ended(Ending.EXPIRED)) == execute("expired")
    retry = Flow(record(after=1, terms=LEAST))
    retry.handle(claimed(ClaimKind.GO, 2))
    why = "attempt 2 expired: why"
    assert retry.handle(ended(Ending.EXPIRED)) == [StoreDead(key=1, attempt=2, reason=why, error=why)]


@pytest.mark.parametrize("kind", [ClaimKind.STALE, ClaimKind.EXECUTED])
def test_a_stale_or_executed_record_is_completed(kind: ClaimKind) -> None:
    assert Flow(record()).handle(claimed(kind, 0)) == DONE_OFFSET


def acknowledged_flow() -> Flow:
    flow = Flow(record(terms=LEAST))
    assert flow.handle(claimed(ClaimKind.GO), RunsAcknowledged(keys=[1])) == [Acknowledge(pairs=[(1, 1)])]
    return flow


@pytest.mark.parametrize(
    "events",
    [
        [ended(Ending.LOST)],
        [ended(Ending.RETURNED)],
        [SessionOpened(session=6), ended(Ending.LOST), claimed(ClaimKind.RECOVER, 2, session=6)],
    ],
    ids=["lost", "returned", "lost before the ledger knew"],
)
def test_an_acknowledged_run_without_an_outcome_is_abandoned(events: list[object]) -> None:
    [dead] = acknowledged_flow().handle(*events)
    assert isinstance(dead, StoreDead)
    assert (dead.outcome, "had been acknowledged" in dead.reason) == (Outcome.ABANDONED, True)


def test_a_task_is_abandoned_if_the_ledger_has_an_acknowledgment_of_its_lost_attempt() -> None:
    why = "abandoned: an earlier attempt had been acknowledged when it started, and its outcome is unknown"
    assert Flow(record(terms=LEAST)).handle(claimed(ClaimKind.ACKNOWLEDGED, 2)) == [
        StoreDead(key=1, attempt=2, reason=why, error=why, outcome=Outcome.ABANDONED)
    ]


def test_an_acknowledged_run_succeeds_or_is_retried_as_usual() -> None:
    assert acknowledged_flow().handle(RunsSucceeded(keys=[1])) == execute()
    assert [type(each) for each in acknowledged_flow().handle(ended(Ending.FAILED, 1.0))] == [StoreRetry]


def test_an_at_most_once_task_is_abandoned_when_it_may_have_been_started() -> None:
    for kind, after in ((ClaimKind.RECOVER, 0), (ClaimKind.GO, 1)):
        flow = Flow(record(terms=MOST, after=after))
        why = "abandoned: attempt 2 was not started, because an earlier attempt may have run"
        assert flow.handle(claimed(kind, 2)) == [
            StoreDead(key=1, attempt=2, reason=why, error=why, outcome=Outcome.ABANDONED)
        ]
        assert flow.handle(WriteAcked(keys=[1])) == execute("abandoned", 2)
    flow = Flow(record(terms=MOST))
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(ended(Ending.LOST, 1.0)) == [
        StoreDead(
            key=1,
            attempt=1,
            reason="abandoned: attempt 1: why",
            error="abandoned: attempt 1: why",
            outcome=Outcome.ABANDONED,
        )
    ]
    assert flow.handle(WriteAcked(keys=[1])) == execute("abandoned")
    assert flow.handle(NEW) == DONE_OFFSET


@pytest.mark.parametrize("guarantee", Guarantee)
@pytest.mark.parametrize("after", [0, 3])
def test_a_resolved_task_runs_without_a_check(guarantee: Guarantee, after: int) -> None:
    terms = Terms(guarantee=guarantee, is_always_checked=True, settle_s=2.0)
    flow = Flow(record(terms=terms, after=after))
    assert flow.handle(claimed(ClaimKind.RESOLVED, 9)) == [
        run(9, is_only=guarantee is Guarantee.AT_MOST_ONCE, needs_lease=guarantee is Guarantee.EXACTLY_ONCE)
    ]


def test_an_operators_decision_covers_one_run() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.RESOLVED, 2), ended(Ending.RETURNED), ReleaseAnswered(keys=[1], owns=[False]))
    flow.handle(RecordsArrived(records=[record()]))
    assert flow.handle(claimed(ClaimKind.RECOVER, 3)) == [Check(tasks=[task(3)])]


def test_an_at_most_once_task_that_fails_is_dead_whatever_the_policy_says() -> None:
    flow = Flow(record(terms=MOST))
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(ended(Ending.DIED, 1.0)) == [StoreDead(key=1, attempt=1, reason="why", error="why")]


def suspect(key: int = 1, *, terms: Terms = LEAST, group: int = 1, clearances: int = 0) -> Record:
    return record(key, terms=terms, after=3, offset=key)._replace(suspicion=Suspicion(2, group, clearances))


def test_a_task_runs_again_after_one_node_death_and_becomes_a_suspect_after_two() -> None:
    once, twice = (record(terms=LEAST)._replace(interruption=Interruption(deaths, claims=20)) for deaths in (1, 2))
    assert Flow(once).handle(claimed(ClaimKind.RECOVER, 50)) == [
        run(50, needs_lease=False)
    ]  # released attempts are no deaths
    assert Flow(twice).handle(claimed(ClaimKind.RECOVER, 3)) == [
        StoreRetry(key=1, attempt=3, after_s=0.0, is_counted=False, error=SUSPECTED, suspicion=Suspicion(2, 10))
    ]


def test_a_run_that_lost_its_session_and_its_partition_is_released_so_that_no_death_is_counted() -> None:
    flow = Flow(suspect())
    flow.handle(claimed(ClaimKind.GO, 4), Revoked(assignment_id=ORIGIN.assignment_id), SessionOpened(session=6))
    assert flow.handle(ended(Ending.CANCELLED)) == [Claim(pairs=[(1, 3)])]
    assert flow.handle(claimed(ClaimKind.RECOVER, 5, session=6)) == [Release(pairs=[(1, 5)])]


def test_a_suspect_is_dead_when_its_node_died_with_no_other_claim_unless_its_policy_allows_more() -> None:
    alone = Interruption(1, claims=1)
    [dead] = Flow(suspect()._replace(interruption=alone)).handle(claimed(ClaimKind.RECOVER, 5))
    assert isinstance(dead, StoreDead)
    patient = suspect(terms=replace(LEAST, deaths_max=4))._replace(interruption=alone)
    [retry] = Flow(patient).handle(claimed(ClaimKind.RECOVER, 5))
    assert isinstance(retry, StoreRetry)
    assert retry.suspicion.deaths == 3


def test_an_exactly_once_task_is_checked_before_it_is_dead_lettered_as_poison() -> None:
    flow = Flow(suspect(terms=ONCE)._replace(interruption=Interruption(1, claims=1)))
    assert flow.handle(claimed(ClaimKind.RECOVER, 5)) == [Check(tasks=[task(5)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.DONE), WriteAcked(keys=[1])) == execute(attempt=5)


def test_a_suspect_is_not_blamed_for_a_session_that_the_node_outlived() -> None:
    flow = Flow(suspect())
    flow.handle(claimed(ClaimKind.GO, 4), SessionOpened(session=SESSION + 1), ended(Ending.CANCELLED))
    assert flow.handle(claimed(ClaimKind.RECOVER, 5, session=SESSION + 1)) == [
        run(5, session=SESSION + 1, needs_lease=False)
    ]


def test_suspects_are_claimed_in_groups_and_hold_back_no_other_task() -> None:
    flow = Flow()
    arrived = RecordsArrived(records=[suspect(1, group=2), suspect(2, group=4), suspect(3, group=4), record(4)])
    assert flow.handle(arrived) == [Claim(pairs=[(4, 0), (1, 3), (2, 3)])]
    assert flow.handle(claimed(ClaimKind.EXECUTED)) == [Complete(origin=ORIGIN, offsets=[1]), Claim(pairs=[(3, 3)])]


def test_a_suspect_that_survives_its_probation_makes_room_once_the_ledger_has_recorded_that() -> None:
    flow = Flow(suspect(1), suspect(2))
    flow.handle(claimed(ClaimKind.GO, 4))
    assert (flow.tick(), flow.now) == ([Clear(key=1, attempt=4)], 100.0 + PROBATION_S)
    assert flow.handle(Cleared(key=1, attempt=3)) == []
    assert flow.handle(Cleared(key=1, attempt=4)) == [Claim(pairs=[(2, 3)])]
    assert flow.core.state(1) is State.RUNNING


def test_a_suspect_on_a_worker_is_cleared_only_if_the_worker_has_outlived_its_probation() -> None:
    flow = Flow(suspect(1))
    flow.handle(WorkerHeard(at_s=flow.now), claimed(ClaimKind.GO, 4))
    assert flow.tick() == []
    assert flow.handle(WorkerHeard(at_s=flow.now - 0.1)) == []
    assert flow.handle(WorkerHeard(at_s=flow.now)) == [Clear(key=1, attempt=4)]
    assert flow.handle(WorkerHeard(at_s=flow.now + 1)) == []


def test_suspects_with_a_short_probation_go_first() -> None:
    assert Flow().handle(RecordsArrived(records=[suspect(1, clearances=2), suspect(2)])) == [Claim(pairs=[(2, 3)])]


def test_a_waiting_suspect_can_be_cancelled_or_left_to_the_next_owner() -> None:
    flow = Flow(suspect(1), suspect(2), suspect(3))
    assert flow.handle(CancelsChanged(keys={2})) == [Claim(pairs=[(2, 3)])]
    assert flow.handle(claimed(ClaimKind.GO, 4, key=2)) == [MarkClaimed(pairs=[(2, 4)], outcome="cancelled")]
    assert flow.handle(Revoked(assignment_id=ORIGIN.assignment_id)) == [GiveBack(origin=ORIGIN, offsets=[3])]
    assert 3 not in flow.core


@pytest.mark.parametrize(("session", "doubted"), [(9, set()), (9, {1}), (SESSION, {1})])
def test_a_key_that_is_held_elsewhere_or_in_doubt_is_given_back(session: int, doubted: set[int]) -> None:
    held = [ClaimAnswer(kind=ClaimKind.HELD, attempt=1, session=session)]
    assert Flow(record()).handle(ClaimAnswered(keys=[1], answers=held, doubted=doubted)) == GIVEN_BACK


@pytest.mark.parametrize(
    ("end", "unrecorded"),
    [(RunsSucceeded(keys=[1], results=[None]), [1]), (ended(Ending.FAILED), [1]), (ended(Ending.RETURNED), [])],
)
def test_a_run_that_ends_while_its_claim_is_unanswered_is_unrecorded(end, unrecorded) -> None:
    flow = Flow(unclaimed())
    assert flow.handle(Revoked(assignment_id=ORIGIN.assignment_id)) == [Claim(pairs=[(1, 0)])]
    assert flow.core.unrecorded() == []
    flow.handle(end)
    assert flow.core.unrecorded() == unrecorded


def test_a_claim_whose_answer_was_lost_is_released() -> None:
    flow = Flow(record())
    assert flow.handle(claimed(ClaimKind.HELD, 3)) == [Release(pairs=[(1, 3)])]
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == [Claim(pairs=[(1, 0)])]
    flow.handle(Revoked(assignment_id=ORIGIN.assignment_id))
    assert flow.handle(claimed(ClaimKind.HELD, 4)) == [Release(pairs=[(1, 4)])]
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == GIVEN_BACK


def test_node_deaths_are_still_counted_when_the_answer_to_a_recovery_was_lost() -> None:
    flow = Flow(record(terms=LEAST)._replace(interruption=Interruption(2, claims=1)))
    flow.handle(claimed(ClaimKind.HELD, 3), ReleaseAnswered(keys=[1], owns=[True]))
    [retry] = flow.handle(claimed(ClaimKind.RECOVER, 4))
    assert isinstance(retry, StoreRetry)
    assert retry.suspicion.deaths == 2


def test_an_overtaken_mark_completes_nothing_and_asks_the_ledger_again() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO), RunsSucceeded(keys=[1]))
    assert flow.handle(MarkAnswered(keys=[1], answers=[ExecuteAnswer.OVERTAKEN])) == [Claim(pairs=[(1, 0)])]
    assert flow.core.overtaken == 1


def test_a_fail_that_is_not_owned_completes_nothing() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO), ended(Ending.FAILED, 1.0), WriteAcked(keys=[1]))
    assert flow.handle(FailAnswered(keys=[1], owns=[False])) == [Claim(pairs=[(1, 0)])]


def test_a_doubt_that_is_not_owned_completes_nothing() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.RECOVER, 2), CheckAnswered(key=1, answer=Answer.UNKNOWN))
    flow.tick()
    flow.now += 600
    flow.handle(CheckAnswered(key=1, answer=Answer.UNKNOWN))
    assert flow.handle(DoubtAnswered(keys=[1], doubted=set())) == [Claim(pairs=[(1, 0)])]


def test_a_retry_record_that_comes_before_its_fail_is_answered_is_claimed_after_it() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO), ended(Ending.FAILED, 0.0), WriteAcked(keys=[1]))
    assert flow.handle(RecordsArrived(records=[record(after=1, offset=11)])) == []
    assert flow.handle(FailAnswered(keys=[1], owns=[True])) == [*DONE_OFFSET, Claim(pairs=[(1, 1)])]


def test_further_records_complete_when_the_key_is_final() -> None:
    flow = Flow(record(), record(offset=11), record(after=1, offset=12))
    flow.handle(claimed(ClaimKind.GO), RunsSucceeded(keys=[1]))
    assert flow.handle(NEW) == [Complete(origin=ORIGIN, offsets=[10, 11, 12])]


def test_one_disturbed_task_of_a_batch_does_not_affect_the_others() -> None:
    flow = Flow(*(record(key, offset=10 + key) for key in (1, 2, 3, 4)))
    go = ClaimAnswer(kind=ClaimKind.GO, attempt=1, session=SESSION)
    held = ClaimAnswer(kind=ClaimKind.HELD, attempt=1, session=SESSION - 1)
    given_back, runs = flow.handle(ClaimAnswered(keys=[1, 2, 3, 4], answers=[go, held, go, go]))
    assert given_back == GiveBack(origin=ORIGIN, offsets=[12])
    assert isinstance(runs, Run)
    assert [each.key for each in runs.tasks] == [1, 3, 4]
    assert [flow.core.state(key) for key in (1, 2)] == [State.RUNNING, None]
    assert flow.handle(ended(Ending.LOST)) == [
        StoreRetry(key=1, attempt=1, after_s=0.0, is_counted=False, error="why", rule="")
    ]
    assert flow.handle(RunsSucceeded(keys=[1, 3, 4])) == [MarkClaimed(pairs=[(3, 1), (4, 1)], outcome="done")]
    answers = [ExecuteAnswer.OVERTAKEN, ExecuteAnswer.NEW]
    assert flow.handle(MarkAnswered(keys=[3, 4], answers=answers)) == [
        Complete(origin=ORIGIN, offsets=[14]),
        Claim(pairs=[(3, 0)]),  # the ledger decides what happens to it
    ]
    assert set(flow.core.keys()) == {1, 3}


def test_a_closed_session_stops_what_it_claimed_and_the_next_recovers_it() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(SessionOpened(session=6)) == [Stop(keys=[1])]
    assert flow.handle(ended(Ending.CANCELLED)) == [Claim(pairs=[(1, 0)])]
    assert flow.handle(claimed(ClaimKind.RECOVER, 2, session=6)) == [Check(tasks=[task(2)])]


def test_a_run_that_succeeds_before_it_is_stopped_is_still_marked() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.GO), SessionOpened(session=6))
    assert flow.handle(RunsSucceeded(keys=[1])) == execute()


def test_a_claim_that_was_answered_under_a_closed_session_is_not_run() -> None:
    flow = Flow(record())
    flow.handle(SessionOpened(session=6))
    assert flow.handle(claimed(ClaimKind.GO, session=5)) == [Claim(pairs=[(1, 0)])]


def test_an_answer_from_a_newer_session_closes_the_old_one() -> None:
    flow = Flow(record(), record(2, offset=11))
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(claimed(ClaimKind.GO, key=2, session=6)) == [Stop(keys=[1]), run(1, 2, session=6)]


def test_of_answers_of_two_sessions_only_those_of_the_newer_one_are_run() -> None:
    flow = Flow(record(), record(2, offset=11))
    answers = [ClaimAnswer(kind=ClaimKind.GO, attempt=1, session=session) for session in (SESSION, 6)]
    out = flow.handle(ClaimAnswered(keys=[1, 2], answers=answers))
    assert out == [Claim(pairs=[(1, 0)]), run(1, 2, session=6)]


def test_when_the_lease_is_about_to_end_claimed_runs_are_stopped_and_none_begins() -> None:
    flow = Flow(record(), record(2, offset=11))
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(LeaseChanged(is_held=False)) == [Stop(keys=[1])]
    assert flow.handle(claimed(ClaimKind.GO, key=2)) == [Release(pairs=[(2, 1)])]
    assert flow.handle(LeaseChanged(is_held=True)) == []
    assert flow.handle(ended(Ending.DIED, 3.0)) == [
        StoreRetry(key=1, attempt=1, after_s=0.0, is_counted=False, error="why")
    ]


def test_a_revocation_gives_back_further_records_of_its_origin_and_lets_the_run_go_on() -> None:
    loan = ORIGIN._replace(source=Source.LOAN)  # with the same number as the assignment
    flow = Flow(record(), record(offset=11), record(offset=12, origin=loan))
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(Revoked(assignment_id=ORIGIN.assignment_id)) == [GiveBack(origin=ORIGIN, offsets=[11])]
    assert flow.handle(RunsSucceeded(keys=[1])) == execute()
    assert flow.handle(NEW) == [*DONE_OFFSET, Complete(origin=loan, offsets=[12])]


def test_a_claim_answered_after_the_revocation_is_released_and_left() -> None:
    flow = Flow(record())
    flow.handle(Revoked(assignment_id=ORIGIN.assignment_id))
    assert flow.handle(claimed(ClaimKind.GO)) == [Release(pairs=[(1, 1)])]
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == GIVEN_BACK
    assert len(flow.core) == 0


def test_a_record_that_comes_again_with_a_new_assignment_outlives_the_old_one() -> None:
    flow = Flow(record())
    flow.handle(
        Revoked(assignment_id=ORIGIN.assignment_id),
        RecordsArrived(records=[record(origin=LATER)]),
        claimed(ClaimKind.GO),
    )
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == [*GIVEN_BACK, GiveBack(origin=LATER, offsets=[10])]
    flow.handle(RecordsArrived(records=[record(origin=LATER)]), claimed(ClaimKind.GO, 2), RunsSucceeded(keys=[1]))
    assert flow.handle(NEW) == [Complete(origin=LATER, offsets=[10])]


def test_a_first_run_without_a_claim_that_fails_is_claimed_before_its_retry_is_stored() -> None:
    flow = Flow(unclaimed())
    assert flow.handle(ended(Ending.FAILED, 2.0)) == [Claim(pairs=[(1, 0)])]
    assert flow.handle(claimed(ClaimKind.RECOVER, 3)) == [
        StoreRetry(key=1, attempt=3, after_s=2.0, is_counted=True, error="why")
    ]
    assert flow.handle(WriteAcked(keys=[1])) == [Fail(pairs=[(1, 3)])]
    assert flow.handle(FailAnswered(keys=[1], owns=[True])) == DONE_OFFSET


def test_a_retry_record_fails_the_previous_attempt_if_this_session_still_holds_it() -> None:
    flow = Flow(record(after=1), record(after=1, offset=11))
    assert flow.handle(claimed(ClaimKind.HELD, 1)) == [Fail(pairs=[(1, 1)])]
    assert flow.handle(FailAnswered(keys=[1], owns=[True])) == [Claim(pairs=[(1, 1)])]


def test_an_unclaimed_run_is_claimed_when_its_partition_is_revoked() -> None:
    flow = Flow(unclaimed())
    assert flow.handle(Revoked(assignment_id=ORIGIN.assignment_id)) == [Claim(pairs=[(1, 0)])]
    assert flow.handle(ended(Ending.FAILED, 2.0)) == []
    assert flow.handle(claimed(ClaimKind.GO)) == [
        StoreRetry(key=1, attempt=1, after_s=2.0, is_counted=True, error="why")
    ]
    assert flow.handle(WriteAcked(keys=[1])) == [Fail(pairs=[(1, 1)])]


def test_a_failed_unclaimed_run_is_given_back_if_another_session_holds_the_key() -> None:
    flow = Flow(unclaimed())
    flow.handle(Revoked(assignment_id=ORIGIN.assignment_id), claimed(ClaimKind.HELD, session=9))
    assert flow.handle(ended(Ending.FAILED, 2.0)) == GIVEN_BACK
    assert len(flow.core) == 0


def test_a_success_without_a_claim_is_marked_until_the_mark_counts() -> None:
    flow = Flow(unclaimed())
    marked: list[Instruction] = [MarkUnclaimed(keys=[1], outcome="done")]
    assert flow.handle(RunsSucceeded(keys=[1])) == marked
    assert flow.handle(MarkAnswered(keys=[1], answers=[ExecuteAnswer.OVERTAKEN])) == marked
    assert flow.handle(NEW) == DONE_OFFSET


def test_runs_without_a_claim_are_marked_together_and_complete_each_at_its_own_partition() -> None:
    flow, other = Flow(), ORIGIN._replace(partition=1)
    arrived = RecordsArrived(records=[unclaimed(1), unclaimed(2, offset=50, origin=other), unclaimed(3, offset=11)])
    assert flow.handle(arrived) == [Run(tasks=[task(1, key) for key in (1, 2, 3)], session=0)]
    assert flow.core.in_flight_bytes == {"h": 15}
    assert flow.handle(RunsSucceeded(keys=[1, 2, 3])) == [MarkUnclaimed(keys=[1, 2, 3], outcome="done")]
    assert flow.handle(MarkAnswered(keys=[1, 2, 3], answers=[ExecuteAnswer.NEW] * 3)) == [
        Complete(origin=ORIGIN, offsets=[10, 11]),
        Complete(origin=other, offsets=[50]),
    ]
    assert (len(flow.core), flow.core.in_flight_bytes) == (0, {})


def test_each_mark_without_a_claim_waits_for_its_own_result() -> None:
    flow = Flow(unclaimed(1), unclaimed(2, offset=11))
    results = (b"one", b"two")
    assert flow.handle(RunsSucceeded(keys=[1, 2], results=results)) == [StoreResults(keys=(1, 2), results=results)]
    assert flow.handle(WriteAcked(keys=[2])) == [MarkUnclaimed(keys=[2], outcome="done")]
    assert flow.handle(WriteAcked(keys=[2])) == []


def test_a_second_record_of_a_run_without_a_claim_never_runs() -> None:
    flow = Flow()
    assert flow.handle(RecordsArrived(records=[unclaimed(), unclaimed(offset=11)])) == [Run(tasks=[task(1)], session=0)]
    assert flow.handle(RunsSucceeded(keys=[1]), RecordsArrived(records=[record(offset=12)])) == []
    assert flow.handle(NEW) == [Complete(origin=ORIGIN, offsets=[10, 11, 12])]


@pytest.mark.parametrize("ending", [Ending.RETURNED, Ending.LOST, Ending.MISSING])
def test_a_run_without_a_claim_that_has_no_outcome_is_given_back(ending: Ending) -> None:
    flow = Flow(unclaimed())
    assert flow.handle(ended(ending)) == GIVEN_BACK
    assert (len(flow.core), flow.core.in_flight_bytes) == (0, {})


def test_a_task_that_the_executor_returns_leaves_with_all_of_its_records() -> None:
    flow = Flow(unclaimed(), unclaimed(offset=11))
    assert flow.handle(ended(Ending.RETURNED)) == [GiveBack(origin=ORIGIN, offsets=[10, 11])]
    assert (len(flow.core), flow.core.in_flight_bytes) == (0, {})


@pytest.mark.parametrize("ending", [Ending.CANCELLED, Ending.EXPIRED])
def test_a_run_without_a_claim_is_marked_as_cancelled_or_expired(ending: Ending) -> None:
    assert Flow(unclaimed()).handle(ended(ending)) == [MarkUnclaimed(keys=[1], outcome=ending.value)]


def test_a_cancelled_task_without_a_claim_neither_starts_nor_is_retried() -> None:
    marked = [MarkUnclaimed(keys=[1], outcome="cancelled")]
    assert Flow().handle(CancelsChanged(keys={1}), RecordsArrived(records=[unclaimed()])) == marked
    assert Flow(unclaimed()).handle(CancelsChanged(keys={1}), ended(Ending.FAILED, 1.0)) == marked


def test_a_task_that_must_not_run_is_marked_and_first_dead_lettered_if_it_can_never_run() -> None:
    purged, refused = (
        unclaimed()._replace(disposal=each)
        for each in (Disposal(Outcome.CANCELLED), Disposal(Outcome.DEAD, "no check"))
    )
    assert Flow().handle(RecordsArrived(records=[purged])) == [MarkUnclaimed(keys=[1], outcome="cancelled")]
    flow = Flow()
    assert flow.handle(RecordsArrived(records=[refused])) == [
        StoreDead(key=1, attempt=1, reason="no check", error="no check")
    ]
    assert flow.handle(WriteAcked(keys=[1])) == [MarkUnclaimed(keys=[1], outcome="dead")]


@pytest.mark.parametrize("after", [0, 1], ids=["submitted", "replaced by its first attempt"])
def test_a_dependent_that_is_cancelled_with_its_dependency_is_not_dead_lettered(after: int) -> None:
    flow = Flow(record(after=after)._replace(disposal=Disposal(Outcome.DEAD, "its dependency was cancelled")))
    flow.handle(CancelsChanged(keys={1}))
    assert flow.handle(claimed(ClaimKind.GO, after + 1)) == execute("cancelled", after + 1)


def test_a_purged_retry_that_waited_behind_its_failed_attempt_does_not_run() -> None:
    purged = record(after=1, offset=11)._replace(needs_claim=False, disposal=Disposal(Outcome.CANCELLED))
    flow = Flow(record(), purged)
    flow.handle(
        claimed(ClaimKind.GO), ended(Ending.FAILED, 0.0), WriteAcked(keys=[1]), FailAnswered(keys=[1], owns=[True])
    )
    assert flow.handle(claimed(ClaimKind.GO, 2)) == execute("cancelled", 2)


def test_a_stopping_node_gives_back_unstarted_tasks_and_claims_nothing() -> None:
    flow = Flow(record(), record(2, offset=11))
    flow.handle(claimed(ClaimKind.GO), Stopping())
    assert flow.handle(claimed(ClaimKind.GO, key=2)) == [Release(pairs=[(2, 1)])]
    assert flow.handle(ended(Ending.RETURNED)) == [Release(pairs=[(1, 1)])]
    assert flow.handle(ReleaseAnswered(keys=[1, 2], owns=[True, True])) == [GiveBack(origin=ORIGIN, offsets=[10, 11])]
    assert flow.handle(RecordsArrived(records=[record(3)])) == GIVEN_BACK
    assert len(flow.core) == 0


class RandomShell:
    """Answers the core's instructions for one key at random, and checks that each instruction is allowed."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        guarantee = self.rng.choice(tuple(Guarantee))
        self.terms = Terms(guarantee=guarantee, settle_s=self.rng.choice((0.0, 1.0)))
        self.core, self.now = TaskLife(), 0.0
        self.pending: list[Instruction] = []
        self.last: object = None  # the last event about the key
        self.attempt, self.session, self.after = 0, 1, 0
        self.is_acknowledged = self.is_recovered = self.may_run = False
        self.ran: set[int] = set()
        self.settled = self.is_given_back = False

    def play(self) -> None:
        self.handle(SessionOpened(session=1))
        self.handle(RecordsArrived(records=[record(terms=self.terms)]))
        for _ in range(60):
            self.now += self.rng.choice((0.1, 30.0, 700.0))
            if self.rng.random() < 0.1:
                self.session += 1
                self.handle(SessionOpened(session=self.session))
            elif self.rng.random() < 0.1:
                self.handle(LeaseChanged(is_held=self.rng.random() < 0.7))
            elif self.is_given_back:
                self.settled = self.is_given_back = self.is_acknowledged = False
                self.handle(RecordsArrived(records=[record(terms=self.terms)]))
            elif self.pending:
                self.handle(self.answer(self.pending.pop(self.rng.randrange(len(self.pending)))))
            else:
                self.handle(Tick())
            state = self.core.state(1)
            assert (state is None) == self.settled
            waits = state in (State.SETTLING, None)
            assert len(self.pending) == (not waits), f"{state} with {self.pending}"

    def handle(self, event: object) -> None:
        if not isinstance(event, (SessionOpened, LeaseChanged, Tick)):
            self.last = event
        for instruction in self.core.handle(event, self.now):  # type: ignore[arg-type]
            self.check(instruction)
            if not isinstance(instruction, (Complete, GiveBack, Stop)):
                self.pending.append(instruction)

    def answer(self, instruction: Instruction) -> object:
        match instruction:
            case Claim():
                kind = self.rng.choice(tuple(ClaimKind))
                if kind in TAKEN:
                    self.attempt += 1
                    self.is_recovered = kind in (ClaimKind.RECOVER, ClaimKind.ACKNOWLEDGED)
                    self.is_acknowledged |= kind is ClaimKind.ACKNOWLEDGED
                    self.may_run = self.terms.guarantee is not Guarantee.EXACTLY_ONCE or not self.is_recovered
                if kind is ClaimKind.HELD:
                    return claimed(kind, max(1, self.attempt), session=self.rng.choice((self.session, 99)))
                return claimed(
                    kind, self.attempt, session=self.rng.choice((self.session, self.session, self.session - 1))
                )
            case Run():
                how = self.rng.choice((None, *Ending))
                return RunsSucceeded(keys=[1]) if how is None else ended(how, self.rng.choice((None, 1.0)))
            case Check():
                answer = self.rng.choice(tuple(Answer))
                self.may_run = answer is Answer.NOT_DONE
                return CheckAnswered(key=1, answer=answer)
            case StoreRetry() | StoreDead() | StoreResults():
                return WriteAcked(keys=[1])
            case MarkClaimed():
                return MarkAnswered(keys=[1], answers=[self.rng.choice(tuple(ExecuteAnswer))])
            case Fail():
                return FailAnswered(keys=[1], owns=[self.rng.random() < 0.5])
            case Release():
                return ReleaseAnswered(keys=[1], owns=[self.rng.random() < 0.5])
            case Doubt():
                return DoubtAnswered(keys=[1], doubted=self.rng.choice((set(), {1})))
        raise AssertionError(f"not asked for: {instruction}")

    def check(self, instruction: Instruction) -> None:
        match instruction, self.last:
            case Run(tasks=[run], session=session), ClaimAnswered() | CheckAnswered(answer=Answer.NOT_DONE):
                assert self.may_run
                assert run.attempt == self.attempt
                assert run.attempt not in self.ran
                assert session == self.session
                assert not (self.terms.guarantee is Guarantee.AT_MOST_ONCE and self.is_recovered)
                assert not self.is_acknowledged
                self.ran.add(run.attempt)
            case MarkClaimed(pairs=[(1, attempt)], outcome=outcome), _:
                assert attempt == self.attempt
                allowed = {
                    "done": isinstance(self.last, RunsSucceeded | WriteAcked),
                    "dead": isinstance(self.last, WriteAcked),
                    "cancelled": isinstance(self.last, RunsEnded),
                    "expired": isinstance(self.last, RunsEnded) and not self.is_recovered,
                    "abandoned": isinstance(self.last, WriteAcked)
                    and (self.terms.guarantee is Guarantee.AT_MOST_ONCE or self.is_acknowledged),
                }
                assert allowed[outcome]
            case Fail(pairs=[(1, attempt)]), WriteAcked():
                assert attempt == self.attempt
            case GiveBack(), ReleaseAnswered() | DoubtAnswered() | ClaimAnswered(
                answers=[ClaimAnswer(kind=ClaimKind.HELD)]
            ):
                self.settled = self.is_given_back = True
            case Complete(), FailAnswered(owns=[True]):
                self.settled = True
            case Complete(), MarkAnswered(answers=[answer]):
                assert answer is not ExecuteAnswer.OVERTAKEN
                self.settled = True
            case Complete(), ClaimAnswered(answers=[answer]):
                assert answer.kind in (ClaimKind.STALE, ClaimKind.EXECUTED)
                self.settled = True
            case ((Run() | Fail() | Complete() | GiveBack()), _):
                raise AssertionError(f"{instruction} after {self.last}")
            case _:
                pass


@given(st.integers(0, 2**32))
def test_instructions_keep_their_order_under_any_answers(seed: int) -> None:
    RandomShell(seed).play()


def test_a_stale_event_changes_nothing() -> None:
    old: Sequence[object] = (
        RunsSucceeded(keys=[1]),
        ended(Ending.FAILED, 1.0),
        CheckAnswered(key=1, answer=Answer.DONE),
        WriteAcked(keys=[1]),
        NEW,
        FailAnswered(keys=[1], owns=[True]),
        ReleaseAnswered(keys=[1], owns=[True]),
        DoubtAnswered(keys=[1], doubted={1}),
    )
    flow = Flow(record())
    assert [flow.handle(event) for event in old] == [[]] * len(old)
    assert flow.core.state(1) is State.CLAIMING


def test_an_event_that_is_invalid_in_the_current_state_is_recorded_and_ignored() -> None:
    # Given a task that waits for the answer to its claim
    flow = Flow(record(after=1))
    # When it receives the end of a run that never started, and an event for an unknown key
    assert flow.handle(ended(Ending.FAILED), WriteAcked(keys=[7])) == []
    # Then
    assert flow.core.state(1) is State.CLAIMING
    assert list(flow.core.strays) == [Stray(1, State.CLAIMING, "RunsEnded"), Stray(7, None, "WriteAcked")]
    assert flow.core.stray_count == 2


@pytest.mark.parametrize("loss", [LeaseChanged(is_held=False), SessionOpened(session=SESSION + 1)])
@pytest.mark.parametrize(
    ("terms", "is_ordered", "is_stopped"),
    [(ONCE, False, True), (LEAST, True, True), (LEAST, False, False), (MOST, False, False)],
)
def test_the_end_of_a_lease_stops_only_the_runs_that_must_not_overlap(loss, terms, is_ordered, is_stopped):
    flow = Flow(record(terms=terms, origin=ORIGIN._replace(queue=QueueId("h", ordered=is_ordered))))
    [started] = flow.handle(claimed(ClaimKind.GO))
    assert started.tasks[0].lease == SESSION * is_stopped
    assert flow.handle(loss) == [Stop(keys=[1])] * is_stopped


def test_a_run_that_lasts_on_a_worker_is_claimed_once_and_marked_under_that_claim():
    flow = Flow(unclaimed())
    assert flow.handle(RunsLasted(keys=[1, 2])) == [Claim(pairs=[(1, 0)])]
    assert flow.handle(RunsLasted(keys=[1])) == flow.handle(claimed(ClaimKind.GO)) == []
    assert flow.handle(RunsSucceeded(keys=[1])) == execute()


def test_the_acknowledgment_of_a_run_without_a_claim_claims_it():
    flow = Flow(unclaimed())
    assert flow.handle(RunsAcknowledged(keys=[1])) == [Claim(pairs=[(1, 0)]), Acknowledge(pairs=[(1, 1)])]
    assert flow.handle(claimed(ClaimKind.GO, 2)) == [Acknowledge(pairs=[(1, 2)])]
