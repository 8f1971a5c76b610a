"""A worker keeps each run until its outcome is recorded, whichever hosts come and go."""

from __future__ import annotations

import pytest

from quorate.cluster.values.workers.protocol import FRAME_BYTES, Held, Report
from quorate.cluster.worker.held_runs import HeldRuns
from quorate.executor import Outcome, Status, Task

FAILED = Outcome(1, 1, Status.FAILED, error="no")


def task(key):
    return Task(key, key, 1, "send", b"", lease=2)


def holding(*keys):
    runs = HeldRuns()
    runs.add([task(key) for key in keys], [b"ticket %d" % key for key in keys])
    return runs


def test_an_outcome_is_reported_once_to_each_host_until_it_is_settled():
    runs, reports = holding(1, 2), [Report(outcomes=[FAILED]), Report(done=[2], run_times=[(2, 0.5)])]
    runs.ended([FAILED])
    runs.done([2], {2: 0.5})
    assert (runs.take_reports(), runs.take_reports()) == (reports, [])
    assert runs.held() == [Held(b"ticket 1", False, True), Held(b"ticket 2", False, True)]
    assert (runs.adopted([1, 2]), runs.take_reports()) == ([], reports)
    runs.settled([1, 2])
    assert len(runs) == 0


def test_a_run_is_not_settled_before_its_outcome_was_sent():
    runs = holding(1, 2)
    runs.ended([FAILED])
    runs.settled([1, 2, 3])
    assert len(runs) == 2


def test_an_orphan_is_never_reported_and_keeps_its_key_from_running_twice():
    runs = holding(1, 2)
    assert runs.adopted([2]) == [1]
    assert runs.add([task(1)], [b"new"]) == []
    assert runs.take_reports() == [Report(outcomes=[Outcome(1, 1, Status.RETURNED)])]
    runs.ended([FAILED])
    assert runs.take_reports() == []
    assert runs.add([task(1)], [b"new"]) == [task(1)]


def test_a_check_is_neither_shown_to_a_new_host_nor_kept_after_its_report():
    runs = HeldRuns()
    runs.add([task(1)], [])
    assert (runs.held(), runs.lose_lease()) == ([], [])
    runs.ended([FAILED])
    assert (runs.take_reports(), len(runs)) == ([Report(outcomes=[FAILED])], 0)


@pytest.mark.parametrize(
    ("status", "reported"),
    [(Status.CANCELLED, Status.LOST), (Status.DIED, Status.LOST), (Status.DONE,) * 2, (Status.RETURNED,) * 2],
)
def test_a_run_that_the_end_of_the_lease_interrupts_is_lost_and_has_not_failed(status, reported):
    runs = holding(1)
    assert (runs.lose_lease(), runs.lose_lease()) == ([1], [])
    runs.ended([Outcome(1, 1, status)])
    assert runs.take_reports()[0].outcomes[0].status is reported


def test_a_new_host_learns_that_a_run_was_stopped():
    runs = holding(1)
    runs.stopped([1, 9])
    assert runs.held() == [Held(b"ticket 1", True, False)]


def test_large_outcomes_are_divided_among_reports():
    runs = holding(1, 2, 3)
    runs.ended(Outcome(key, key, Status.DONE, bytes(FRAME_BYTES // 2)) for key in (1, 2, 3))
    assert [[each.key for each in report.outcomes] for report in runs.take_reports()] == [[1, 2], [3]]


def test_each_host_gets_an_acknowledgment_once_and_before_the_outcome():
    runs = holding(1, 2)
    runs.acknowledged([1, 1, 3])
    assert runs.has_unreported
    assert (runs.take_reports(), runs.take_reports()) == ([Report(acknowledged=[1])], [])
    runs.ended([FAILED])
    assert runs.adopted([1]) == [2]
    runs.acknowledged([2])
    assert runs.take_reports() == [Report(acknowledged=[1]), Report(outcomes=[FAILED])]


def test_only_runs_that_had_started_when_a_host_stopped_them_are_remembered_as_interrupted():
    runs = holding(1, 2, 3, 4, 5)
    runs.ended([FAILED, Outcome(2, 2, Status.FAILED)])
    runs.stopped([1, 3, 4])
    runs.lose_lease()
    runs.ended([Outcome(3, 3, Status.CANCELLED), Outcome(4, 4, Status.RETURNED), Outcome(5, 5, Status.CANCELLED)])
    runs.take_reports()
    runs.settled([1, 2, 3, 4, 5])
    assert (len(runs), list(runs.interrupted)) == (0, [1, 3])


def test_a_run_that_needs_no_lease_outlives_it():
    runs = HeldRuns()
    runs.add([task(1)._replace(lease=0)], [b"ticket"])
    assert runs.lose_lease() == []
