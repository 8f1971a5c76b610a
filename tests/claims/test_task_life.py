"""Tests of the `TaskLife` core: scripted event sequences, and a property test of the order of its instructions."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.engine.life.claimed_task import Record, RunEnd, State, Terms
from quorate.cluster.engine.life.events import (
    CancelsChanged,
    CheckAnswered,
    ClaimAnswered,
    DoubtAnswered,
    FailAnswered,
    FastPathBusy,
    LeaseChanged,
    MarkAnswered,
    RecordsArrived,
    ReleaseAnswered,
    Revoked,
    RunsAdopted,
    RunsEnded,
    RunsSucceeded,
    SessionOpened,
    Stopping,
    Tick,
    WriteAcked,
)
from quorate.cluster.engine.life.fast_path_events import Ending
from quorate.cluster.engine.life.instructions import (
    Check,
    Claim,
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
from quorate.cluster.engine.life.isolation import EXCLUSIVE_S
from quorate.cluster.engine.life.run_rules import SUSPECTED
from quorate.cluster.engine.life.task_life import Stray, TaskLife
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin, Source
from quorate.consensus import TAKEN, ClaimAnswer, ClaimKind, ExecuteAnswer, Outcome
from quorate.executor import Answer, Guarantee, Task
from tests.claims.checkers import Deliveries

pytestmark = pytest.mark.unit

ORIGIN = RecordOrigin(QueueId("h"), "t", 0, 1)
LATER = RecordOrigin(QueueId("h"), "t", 0, 2)
ONCE = Terms(guarantee=Guarantee.EXACTLY_ONCE)
LEAST = Terms(guarantee=Guarantee.AT_LEAST_ONCE)
MOST = Terms(guarantee=Guarantee.AT_MOST_ONCE)
SESSION = 5


def record(
    key: int = 1, *, terms: Terms = ONCE, after: int = 0, offset: int = 10, origin: RecordOrigin = ORIGIN
) -> Record:
    return Record(Task(key, key, 0, "h", b"a"), after, origin, offset, terms)


def task(attempt: int, key: int = 1) -> Task:
    return Task(key, key, attempt, "h", b"a")


def run(attempt: int, key: int = 1, *, session: int = SESSION) -> Run:
    return Run(tasks=[task(attempt, key)._replace(lease=session)], session=session)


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
            self.core.check_invariants()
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
def test_a_task_that_may_have_run_is_checked_and_marked_if_done(kind: ClaimKind, after: int) -> None:
    flow = Flow(record(after=after))
    assert flow.handle(claimed(kind, 2)) == [Check(tasks=[task(2)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.DONE)) == execute(attempt=2)


def test_after_a_lost_ledger_old_keys_are_checked_first_and_new_ones_are_not() -> None:
    flow = Flow()
    flow.core.lose_ledger(2)
    flow.handle(RecordsArrived(records=[record(), record(2, offset=11)]))
    assert flow.handle(claimed(ClaimKind.GO)) == [Check(tasks=[task(1)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.DONE)) == execute()
    assert flow.handle(claimed(ClaimKind.GO, key=2)) == [run(1, key=2)]
    flow = Flow()
    flow.core.lose_ledger(2)
    flow.handle(RecordsArrived(records=[record(terms=MOST)]))
    assert flow.handle(claimed(ClaimKind.GO)) == [run(1)]


def test_the_retry_of_a_dead_task_is_first_checked_under_the_old_key() -> None:
    flow = Flow(record()._replace(retry_of=9))
    assert flow.handle(claimed(ClaimKind.GO)) == [Check(tasks=[task(1)._replace(key=9)])]
    assert flow.handle(CheckAnswered(key=1, answer=Answer.NOT_DONE)) == [run(1)]
    # After the first run, the check uses the task's own key
    flow = Flow(record(after=1)._replace(retry_of=9))
    assert flow.handle(claimed(ClaimKind.GO, 2)) == [Check(tasks=[task(2)])]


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
        assert flow.handle(CheckAnswered(key=1, answer=answer)) == execute(outcome, 2)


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
    assert flow.handle(claimed(ClaimKind.RESOLVED, 9)) == [run(9)]


def test_an_operators_decision_covers_one_run() -> None:
    flow = Flow(record())
    flow.handle(claimed(ClaimKind.RESOLVED, 2), ended(Ending.RETURNED), ReleaseAnswered(keys=[1], owns=[False]))
    flow.handle(RecordsArrived(records=[record()]))
    assert flow.handle(claimed(ClaimKind.RECOVER, 3)) == [Check(tasks=[task(3)])]


def test_an_at_most_once_task_that_fails_is_dead_whatever_the_policy_says() -> None:
    flow = Flow(record(terms=MOST))
    flow.handle(claimed(ClaimKind.GO))
    assert flow.handle(ended(Ending.DIED, 1.0)) == [StoreDead(key=1, attempt=1, reason="why", error="why")]


def suspect(key: int = 1, *, terms: Terms = LEAST, deaths: int = 2) -> Record:
    return record(key, terms=terms, after=3, offset=key)._replace(deaths=deaths)


@pytest.mark.parametrize(("deaths", "attempt"), [(0, 3), (1, 2), (0, 50)])
def test_a_task_runs_again_after_one_node_death_and_becomes_a_suspect_after_two(deaths: int, attempt: int) -> None:
    assert Flow(record(terms=LEAST)).handle(claimed(ClaimKind.RECOVER, 2)) == [run(2)]
    [retry] = Flow(record(terms=LEAST)._replace(deaths=deaths)).handle(claimed(ClaimKind.RECOVER, attempt))
    assert isinstance(retry, StoreRetry)
    assert (retry.deaths, retry.is_counted) == (2, False)


def test_attempts_that_were_released_are_not_node_deaths() -> None:
    after_one_death = Flow(record(terms=LEAST)._replace(last_harmless_attempt=3))
    assert after_one_death.handle(claimed(ClaimKind.RECOVER, 5)) == [run(5)]


def test_a_run_that_lost_its_session_and_its_partition_is_not_counted_as_a_node_death() -> None:
    flow = Flow(record(terms=LEAST))
    flow.handle(claimed(ClaimKind.GO), Revoked(assignment_id=ORIGIN.assignment_id), SessionOpened(session=6))
    assert flow.handle(ended(Ending.CANCELLED)) == [Claim(pairs=[(1, 0)])]
    [retry] = flow.handle(claimed(ClaimKind.RECOVER, 2, session=6))
    assert isinstance(retry, StoreRetry)
    assert (retry.deaths, retry.is_counted) == (0, False)


@pytest.mark.parametrize("ending", [Ending.MISSING, Ending.RETURNED])
def test_a_recovered_task_that_cannot_start_keeps_its_count_of_one_death(ending: Ending) -> None:
    flow = Flow(record(terms=LEAST))
    flow.handle(claimed(ClaimKind.RECOVER, 2))
    [retry] = flow.handle(ended(ending))
    assert isinstance(retry, StoreRetry)
    assert (retry.deaths, retry.is_counted) == (1, False)


def test_a_suspect_is_dead_when_its_node_died_in_isolation_unless_its_policy_allows_more() -> None:
    [dead] = Flow(suspect()).handle(claimed(ClaimKind.RECOVER, 5))
    assert isinstance(dead, StoreDead)
    [retry] = Flow(suspect(terms=replace(LEAST, deaths_max=4))).handle(claimed(ClaimKind.RECOVER, 5))
    assert isinstance(retry, StoreRetry)
    assert retry.deaths == 3


def test_a_suspect_is_not_blamed_for_a_claim_of_an_earlier_record_or_for_a_session_that_the_node_outlived() -> None:
    def unchanged(attempt: int) -> list[Instruction]:
        return [StoreRetry(key=1, attempt=attempt, after_s=0.0, is_counted=False, error=SUSPECTED, deaths=2)]

    assert Flow(suspect()).handle(claimed(ClaimKind.RECOVER, 4)) == unchanged(4)
    assert Flow(suspect()).handle(
        Revoked(assignment_id=ORIGIN.assignment_id), claimed(ClaimKind.RECOVER, 4)
    ) == unchanged(4)
    flow = Flow(suspect())
    flow.handle(claimed(ClaimKind.GO, 4), SessionOpened(session=SESSION + 1), ended(Ending.CANCELLED))
    assert flow.handle(claimed(ClaimKind.RECOVER, 5, session=SESSION + 1)) == unchanged(5)


def test_suspects_are_claimed_one_at_a_time_when_nothing_else_runs() -> None:
    flow = Flow()
    assert flow.handle(FastPathBusy(is_busy=True), RecordsArrived(records=[suspect(1), suspect(2)])) == []
    assert flow.handle(FastPathBusy(is_busy=False)) == [Claim(pairs=[(1, 3)])]
    assert flow.handle(claimed(ClaimKind.GO, 4), RunsSucceeded(keys=[1])) == execute(attempt=4)
    assert flow.handle(NEW) == [Complete(origin=ORIGIN, offsets=[1]), Claim(pairs=[(2, 3)])]
    assert flow.core.is_isolating
    flow.handle(claimed(ClaimKind.EXECUTED, key=2))
    assert not flow.core.is_isolating


def test_suspects_that_would_survive_another_death_run_together_but_not_beside_one_in_isolation() -> None:
    patient = replace(LEAST, deaths_max=4)
    flow = Flow()
    arrived = RecordsArrived(records=[suspect(2, terms=patient), suspect(3, terms=patient)])
    assert flow.handle(FastPathBusy(is_busy=True), arrived) == [Claim(pairs=[(2, 3), (3, 3)])]
    assert not flow.core.is_isolating

    arrived = RecordsArrived(records=[suspect(1, terms=patient, deaths=3), suspect(4, terms=patient)])
    assert flow.handle(FastPathBusy(is_busy=False), arrived) == []
    assert flow.handle(claimed(ClaimKind.EXECUTED, key=2)) == [Complete(origin=ORIGIN, offsets=[2])]
    assert flow.handle(claimed(ClaimKind.EXECUTED, key=3)) == [
        Complete(origin=ORIGIN, offsets=[3]),
        Claim(pairs=[(1, 3)]),
    ]
    assert flow.handle(claimed(ClaimKind.EXECUTED)) == [Complete(origin=ORIGIN, offsets=[1]), Claim(pairs=[(4, 3)])]


def test_a_long_task_delays_suspects_and_fetching_only_for_a_bounded_time() -> None:
    flow = Flow()
    flow.handle(FastPathBusy(is_busy=True), RecordsArrived(records=[suspect(1), suspect(2)]))
    assert flow.tick() == [Claim(pairs=[(1, 3)])]
    assert (flow.now, flow.core.is_isolating, flow.core.state(2)) == (100.0 + EXCLUSIVE_S, False, State.SUSPECTED)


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


def test_a_claim_whose_answer_was_lost_is_released() -> None:
    flow = Flow(record())
    assert flow.handle(claimed(ClaimKind.HELD, 3)) == [Release(pairs=[(1, 3)])]
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == [Claim(pairs=[(1, 0)])]
    flow.handle(Revoked(assignment_id=ORIGIN.assignment_id))
    assert flow.handle(claimed(ClaimKind.HELD, 4)) == [Release(pairs=[(1, 4)])]
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == GIVEN_BACK


def test_node_deaths_are_still_counted_when_the_answer_to_a_recovery_was_lost() -> None:
    flow = Flow(record(terms=LEAST))
    flow.handle(claimed(ClaimKind.HELD, 3), ReleaseAnswered(keys=[1], owns=[True]))
    [retry] = flow.handle(claimed(ClaimKind.RECOVER, 4))
    assert isinstance(retry, StoreRetry)
    assert retry.deaths == 2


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
    assert flow.handle(ReleaseAnswered(keys=[1], owns=[True])) == [*GIVEN_BACK, Claim(pairs=[(1, 0)])]
    flow.handle(claimed(ClaimKind.GO, 2), RunsSucceeded(keys=[1]))
    assert flow.handle(NEW) == [Complete(origin=LATER, offsets=[10])]


def test_a_first_run_without_a_claim_that_fails_is_claimed_before_its_retry_is_stored() -> None:
    flow = Flow()
    flow.handle(RunsAdopted(records=[record(terms=LEAST)]))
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
    flow = Flow()
    assert flow.handle(RunsAdopted(records=[record(terms=LEAST)], is_revoked=True)) == [Claim(pairs=[(1, 0)])]
    assert flow.handle(ended(Ending.FAILED, 2.0)) == []
    assert flow.handle(claimed(ClaimKind.GO)) == [
        StoreRetry(key=1, attempt=1, after_s=2.0, is_counted=True, error="why")
    ]
    assert flow.handle(WriteAcked(keys=[1])) == [Fail(pairs=[(1, 1)])]


def test_a_failed_unclaimed_run_is_given_back_if_another_session_holds_the_key() -> None:
    flow = Flow()
    flow.handle(RunsAdopted(records=[record(terms=LEAST)], is_revoked=True), claimed(ClaimKind.HELD, session=9))
    assert flow.handle(ended(Ending.FAILED, 2.0)) == GIVEN_BACK
    assert len(flow.core) == 0


def test_a_success_without_a_claim_is_marked_until_the_mark_counts() -> None:
    flow = Flow()
    flow.handle(RunsAdopted(records=[record(terms=LEAST)]))
    marked: list[Instruction] = [MarkUnclaimed(keys=[1], outcome="done")]
    assert flow.handle(RunsSucceeded(keys=[1])) == marked
    assert flow.handle(MarkAnswered(keys=[1], answers=[ExecuteAnswer.OVERTAKEN])) == marked
    assert flow.handle(NEW) == DONE_OFFSET


def test_a_stopping_node_gives_back_unstarted_tasks_and_claims_nothing() -> None:
    flow = Flow(record(), record(2, offset=11))
    flow.handle(claimed(ClaimKind.GO), Stopping())
    assert flow.handle(claimed(ClaimKind.GO, key=2)) == [Release(pairs=[(2, 1)])]
    assert flow.handle(ended(Ending.RETURNED)) == [Release(pairs=[(1, 1)])]
    assert flow.handle(ReleaseAnswered(keys=[1, 2], owns=[True, True])) == [
        *GIVEN_BACK,
        GiveBack(origin=ORIGIN, offsets=[11]),
    ]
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
        self.is_recovered = self.may_run = False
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
                self.settled = self.is_given_back = False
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
                    self.is_recovered = kind is ClaimKind.RECOVER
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
                self.ran.add(run.attempt)
            case MarkClaimed(pairs=[(1, attempt)], outcome=outcome), _:
                assert attempt == self.attempt
                allowed = {
                    "done": isinstance(self.last, RunsSucceeded | CheckAnswered),
                    "dead": isinstance(self.last, WriteAcked),
                    "cancelled": isinstance(self.last, RunsEnded),
                    "expired": isinstance(self.last, RunsEnded) and not self.is_recovered,
                    "abandoned": isinstance(self.last, WriteAcked) and self.terms.guarantee is Guarantee.AT_MOST_ONCE,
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


def test_the_short_history_of_a_key_can_be_read() -> None:
    flow = Flow(record(after=1))
    flow.handle(
        claimed(ClaimKind.RECOVER, attempt=3), CheckAnswered(key=1, answer=Answer.NOT_DONE), ended(Ending.FAILED, 1.0)
    )
    assert flow.core.history(1) == ("claiming: ClaimAnswered", "checking: CheckAnswered", "running: RunsEnded")
