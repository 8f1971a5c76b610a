"""Each task that was accepted gets exactly one outcome, whatever runners say and however they end."""

from __future__ import annotations

import pytest

from quorate.executor.engine.check_outcome import check_outcome
from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.engine.owner_commands import STOPPED
from quorate.executor.handlers.declaration import Handler
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.runners.exit_statuses import KillReason
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.pools.instructions import Send, Start
from quorate.executor.scheduling.scheduler import Scheduler, SchedulerSettings
from quorate.executor.values.encoding.payload import encode_value
from quorate.executor.values.task import Answer, Form, Lane, Outcome, Sample, Status, Task


class Books:
    """One ready runner with `count` tasks in it, and the outcomes of them."""

    def __init__(self, count: int, lease: int = 0) -> None:
        handlers = {"h": Handler(name="h", lane=Lane.CPU_SHORT)}
        self.labels = Labels(handlers)
        self.scheduler = Scheduler(self.labels, handlers, SchedulerSettings(workers=2, cores=2))
        self.outcomes = OutcomeTracker(self.scheduler)
        starts = [each for each in self.scheduler.instructions(0.0) if isinstance(each, Start)]
        self.runner = next(each.runner for each in starts if each.form is Form.PROCESS)
        self.scheduler.ready(self.runner, 0.0)
        self.numbers: list[int] = []
        seq = 0
        while len(self.numbers) < count:  # unknown handlers go one by one, until they are known
            seq += 1
            self.scheduler.offer([Task(seq, seq, 1, "h", b"", lease=lease)], 0.0)
            sent = [each for each in self.scheduler.instructions(0.0) if isinstance(each, Send)]
            self.numbers += [number for batch in sent for number, _ in enumerate(batch.tasks, batch.first)]
            if not sent:
                break

    def cancel(self, seq: int, kill_after_s: float | None = None) -> tuple[list[Task], list[tuple[int, int]]]:
        return self.outcomes.take_back({seq}, Status.CANCELLED, 1.0, kill_after_s)

    def statuses(self) -> dict[int, Status]:
        outcomes = self.outcomes.outcomes
        assert len({outcome.seq for outcome in outcomes}) == len(outcomes)
        return {outcome.seq: outcome.status for outcome in outcomes}


SAMPLE = [0.001, 0.001, 0.0, 0.0, 0.0, 0, 0.0, True]


def ended(number: int, status: Status) -> ResultRow:
    return ResultRow(number, status.value, b"r", "why", "trace", Sample(*SAMPLE), "printed")


def test_an_answer_that_comes_twice_or_after_the_verdict_counts_once() -> None:
    books = Books(1)
    (number,) = books.numbers
    books.outcomes.done(books.runner, [number], [[number, *SAMPLE]], 1.0)
    books.outcomes.done(books.runner, [number], [], 1.0)
    books.outcomes.ended(books.runner, [ended(number, Status.FAILED)], 1.0)
    books.outcomes.runner_ended(books.runner, [(number, Status.DIED)], name="n", how="h", killed=None, now=1.0)
    assert books.statuses() == {1: Status.DONE}
    assert books.outcomes.counts[Status.DONE] == 1


def test_what_a_handler_left_behind_goes_with_its_outcome() -> None:
    books = Books(1)
    books.outcomes.ended(books.runner, [ended(books.numbers[0], Status.FAILED)], 1.0)
    (outcome,) = books.outcomes.outcomes
    assert outcome == (1, 1, Status.FAILED, b"r", "why", "trace", 0.001, 0.001, "printed", None, None)


@pytest.mark.parametrize(
    ("verdict", "killed", "words"),
    [
        (Status.DIED, None, "process 7 ended (SIGKILL) while running 'h'"),
        (Status.LOST, None, "before it reported the outcome of 'h'"),
        (
            Status.LOST,
            STOPPED,
            "its node was stopped, and the grace period expired; process 7 was killed before 'h' finished",
        ),
        (
            Status.TIMED_OUT,
            KillReason(number=1, status=Status.TIMED_OUT, why="it slept"),
            "it slept; process 7 was killed",
        ),
    ],
)
def test_a_death_is_told_in_words(verdict: Status, killed: KillReason | None, words: str) -> None:
    books = Books(1)
    assert books.numbers == [1]
    books.outcomes.runner_ended(books.runner, [(1, verdict)], name="process 7", how="SIGKILL", killed=killed, now=1.0)
    (outcome,) = books.outcomes.outcomes
    assert (outcome.status, words in (outcome.error or "")) == (verdict, True), outcome.error


def test_what_never_began_goes_back_and_is_sent_again() -> None:
    books = Books(1)
    books.outcomes.runner_ended(
        books.runner, [(books.numbers[0], Status.RETURNED)], name="n", how="h", killed=None, now=1.0
    )
    assert books.statuses() == {}
    again = [each for each in books.scheduler.instructions(1.0) if isinstance(each, Send)]
    assert [task.seq for batch in again for task in batch.tasks] == [1]


def test_while_it_stops_what_never_began_is_returned() -> None:
    books = Books(1)
    books.outcomes.is_stopping = True
    books.outcomes.recalled(books.runner, books.numbers, 1.0)
    assert books.statuses() == {1: Status.RETURNED}


def test_a_cancelled_task_that_never_began_is_cancelled_and_one_that_was_done_first_is_done() -> None:
    books = Books(1)
    assert books.cancel(1) == ([], [(books.runner, books.numbers[0])])
    books.outcomes.recalled(books.runner, books.numbers, 1.0)
    assert books.statuses() == {1: Status.CANCELLED}
    assert books.cancel(1) == ([], [])

    books = Books(1)
    assert books.cancel(1, 0.5) != ([], [])
    books.outcomes.done(books.runner, books.numbers, [], 1.1)
    assert books.statuses() == {1: Status.DONE}
    assert books.outcomes.overdue(2.0) == []


def test_a_cancelled_task_that_does_not_heed_it_is_named_once_when_its_time_is_over() -> None:
    books = Books(1)
    books.cancel(1, 0.5)
    assert books.outcomes.overdue(1.4) == []
    assert books.outcomes.overdue(1.5) == [(books.runner, books.numbers[0])]
    assert books.outcomes.overdue(9.9) == []


def test_what_is_taken_back_is_returned_where_it_waits_and_where_it_had_not_begun() -> None:
    books = Books(2)
    books.scheduler.offer([Task(seq, seq, 1, "h", b"") for seq in (5, 6)], 0.0)
    runner, (first, *_) = books.runner, books.numbers
    assert books.outcomes.take_back({1, 5, 99}, Status.RETURNED, 1.0, 0.5)[1] == [(runner, first)]
    assert books.statuses() == {5: Status.RETURNED}
    books.outcomes.recalled(runner, [first], 1.1)
    assert books.statuses() == {5: Status.RETURNED, 1: Status.RETURNED}
    assert books.outcomes.overdue(9.9) == []


def test_what_is_taken_back_while_it_runs_ends_as_it_ends_and_its_runner_may_be_killed_for_it() -> None:
    books = Books(1)
    books.outcomes.take_back({1}, Status.RETURNED, 1.0, 0.5)
    assert books.outcomes.overdue(1.5) == [(books.runner, books.numbers[0])]
    books.outcomes.ended(books.runner, [ended(books.numbers[0], Status.CANCELLED)], 2.0)
    assert books.statuses() == {1: Status.CANCELLED}


def test_what_a_runner_did_not_begin_as_its_lease_was_not_held_is_returned_and_measured_as_nothing() -> None:
    books = Books(1, lease=7)
    row = ResultRow(books.numbers[0], "returned", error="it did not begin")
    books.outcomes.ended(books.runner, [row], 1.0)
    assert books.statuses() == {1: Status.RETURNED}
    assert books.labels.statistics() == {}

    books = Books(1, lease=7)
    books.cancel(1)
    books.outcomes.ended(books.runner, [row._replace(number=books.numbers[0])], 1.0)
    assert books.statuses() == {1: Status.CANCELLED}


def test_another_lease_sends_back_what_waits_for_the_old_one_and_nothing_else() -> None:
    books = Books(0)
    books.scheduler.offer([Task(lease, lease, 1, "h", b"", lease=lease) for lease in (0, 7, 8)], 0.0)
    books.outcomes.set_lease(8, 0.0)
    assert books.statuses() == {7: Status.RETURNED}


@pytest.mark.parametrize(("lease", "can_be_killed"), [(7, True), (0, True), (7, False)])
@pytest.mark.parametrize("event", ["the code stops", "the runner exits"])
def test_an_abandoned_task_runs_until_its_code_has_stopped(event: str, lease: int, can_be_killed: bool) -> None:
    books = Books(1, lease=lease)
    rows = [ended(books.numbers[0], Status.TIMED_OUT)]
    assert books.outcomes.abandoned(books.runner, rows, 1.0, can_be_killed=can_be_killed)
    assert books.statuses() == {}
    assert books.scheduler.runners.find({1})
    if event == "the code stops":
        books.outcomes.abandoned_stopped(books.runner, [99, *books.numbers], 1.5)
    unanswered = [(number, Status.LOST) for number in books.scheduler.runners.numbers(books.runner)]
    books.outcomes.runner_ended(books.runner, unanswered, name="n", how="h", killed=None, now=2.0)
    assert books.statuses() == {1: Status.TIMED_OUT}
    assert books.outcomes.counts[Status.TIMED_OUT] == 1


def test_a_task_without_a_lease_does_not_wait_for_a_runner_that_cannot_be_killed() -> None:
    books = Books(1)
    rows = [ended(books.numbers[0], Status.TIMED_OUT)]
    assert not books.outcomes.abandoned(books.runner, rows, 1.0, can_be_killed=False)
    books.outcomes.abandoned_stopped(books.runner, books.numbers, 1.5)
    assert books.statuses() == {1: Status.TIMED_OUT}


def test_a_cancelled_task_that_was_given_up_with_a_lease_may_still_have_its_runner_killed() -> None:
    books = Books(1, lease=7)
    books.cancel(1, 0.5)
    books.outcomes.abandoned(books.runner, [ended(books.numbers[0], Status.CANCELLED)], 1.1, can_be_killed=True)
    assert books.outcomes.overdue(1.5) == [(books.runner, books.numbers[0])]
    books.outcomes.runner_ended(books.runner, [], name="n", how="h", killed=None, now=2.0)
    assert books.statuses() == {1: Status.CANCELLED}


def test_a_task_that_waits_is_cancelled_at_once() -> None:
    books = Books(0)
    books.scheduler.offer([Task(5, 5, 1, "h", b"")], 0.0)
    assert books.cancel(5) != ([], [])
    assert books.statuses() == {5: Status.CANCELLED}
    assert books.cancel(6) == ([], [])


def test_a_question_ends_in_an_answer_and_counts_as_no_task() -> None:
    books = Books(2)
    books.outcomes.expect_check(1, "pay", None)
    books.outcomes.end(Task(2, 2, 1, "h", b""), Status.RETURNED)
    said = ResultRow(books.numbers[0], "done", encode_value(["not done", "no row 1"]), sample=Sample(*SAMPLE))
    books.outcomes.ended(books.runner, [said], 1.0)
    (other, asked), _ = books.outcomes.take()
    assert other.checked is None
    assert asked.checked == (Answer.NOT_DONE, "no row 1")
    assert asked.result is None
    assert (books.outcomes.counts[Status.DONE], books.outcomes.finished_checks) == (0, 1)
    books.outcomes.end(Task(1, 1, 1, "h", b""), Status.DONE)
    assert books.outcomes.take()[0][0].checked is None  # its number is free again


@pytest.mark.parametrize(
    ("outcome", "why"),
    [
        (Outcome(1, 1, Status.DONE), "the check of 'pay' returned an answer that cannot be decoded"),
        (
            Outcome(1, 1, Status.DONE, encode_value(["perhaps", ""])),
            "the check of 'pay' returned an answer that cannot be decoded",
        ),
        (Outcome(1, 1, Status.FAILED, None, "Odd: dsn://u:secret@h"), "the check of 'pay' failed: Odd"),
        (Outcome(1, 1, Status.TIMED_OUT, None, "text"), "the check of 'pay' did not answer within 7 s"),
        (Outcome(1, 1, Status.CANCELLED), "the check of 'pay' was cancelled"),
        (Outcome(1, 1, Status.RETURNED), "the check of 'pay' did not run: it was withdrawn from the executor"),
        (Outcome(1, 1, Status.UNKNOWN_HANDLER), "no check is loaded for handler 'pay'"),
        (
            Outcome(1, 1, Status.DIED, None, "the worker process 7 ended (exit code 1) while running 'check of pay'"),
            "the worker process 7 ended (exit code 1) while running the check of 'pay'",
        ),
        (Outcome(1, 1, Status.LOST), "the process that ran the check of 'pay' exited"),
    ],
)
def test_whatever_happens_to_a_question_is_unknown_with_a_reason(outcome: Outcome, why: str) -> None:
    asked = check_outcome(outcome, "pay", Handler(name="check of pay", timeout_s=7.0))
    assert asked.checked == (Answer.UNKNOWN, why)
    assert (asked.status, asked.result, asked.error, asked.fault) == (outcome.status, None, None, None)


def test_of_a_check_that_returns_none_there_is_an_outcome_also_when_others_are_told_as_numbers() -> None:
    books = Books(1)
    outcomes = OutcomeTracker(books.scheduler, separate_done=True)
    outcomes.expect_check(1, "h", Handler(name="h"))
    outcomes.done(books.runner, books.numbers, [], 1.0)
    (outcome,), done = outcomes.take()
    assert (done, outcome.checked and outcome.checked.answer) == ([], Answer.UNKNOWN)


@pytest.mark.parametrize(("wall_s", "told"), [(0.25, [(1, 0.25)]), (0.0005, [])])
def test_those_that_are_told_as_numbers_have_their_times_if_they_ran_for_long(
    wall_s: float, told: list[tuple[int, float]]
) -> None:
    books = Books(1)
    outcomes = OutcomeTracker(books.scheduler, separate_done=True)
    outcomes.done(books.runner, books.numbers, [[books.numbers[0], wall_s, *SAMPLE[1:]]], 1.0)
    assert outcomes.take() == ([], [1])
    assert outcomes.run_times == told
