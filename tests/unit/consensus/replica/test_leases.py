"""Leases end by the leader's clock only, and a node's own view of its lease ends before the leader's."""

from __future__ import annotations

from quorate.consensus.replica.leases import LeaseTracker, OwnLease


def overdue_at(judge: LeaseTracker, term: int, sessions: list[tuple[int, int]], looks: range) -> list[tuple[int, int]]:
    """The leader looks once a second -> (second, session) of each that it names."""
    return [(now, number) for now in looks for number in judge.overdue(term, sessions, float(now))]


def test_a_session_that_is_not_renewed_for_a_lease_is_overdue_and_a_renewed_one_is_not() -> None:
    judge = LeaseTracker(10.0)
    assert overdue_at(judge, 1, [(1, 0), (2, 0)], range(0, 9)) == []
    assert overdue_at(judge, 1, [(1, 0), (2, 1)], range(9, 19)) == [(11, 1)], "named once a lease"
    assert overdue_at(judge, 1, [(2, 1)], range(19, 22)) == [(20, 2)]


def test_a_new_leadership_gives_everybody_a_whole_lease() -> None:
    judge = LeaseTracker(10.0)
    assert overdue_at(judge, 1, [(1, 0)], range(0, 10)) == []
    assert overdue_at(judge, 3, [(1, 0)], range(10, 22)) == [(21, 1)]


def test_a_leader_that_stood_still_does_not_hold_it_against_those_whose_renewals_wait_in_its_queues() -> None:
    judge = LeaseTracker(10.0)
    assert overdue_at(judge, 1, [(1, 0), (2, 0)], range(0, 6)) == []
    assert judge.overdue(1, [(1, 0), (2, 0)], 65.0) == []
    assert overdue_at(judge, 1, [(1, 0), (2, 1)], range(66, 75)) == [(70, 1)], "what it had seen before counts on"


def test_the_own_lease_counts_from_when_the_renewal_was_sent() -> None:
    lease = OwnLease(10.0)
    assert lease.held == (0, 0.0)
    lease.opened(3, 5.0)
    assert lease.held == (3, 15.0)
    lease.renewed(3, 8.0)
    assert lease.held == (3, 18.0)
    lease.renewed(3, 4.0)
    assert lease.held == (3, 18.0), "an older renewal that was answered later shortened it"
    lease.lost(3)
    assert lease.held == (0, 0.0)


def test_late_answers_about_an_old_session_change_nothing_of_the_new_one() -> None:
    lease = OwnLease(10.0)
    lease.opened(3, 5.0)
    lease.opened(4, 6.0)
    lease.renewed(3, 9.0)
    lease.lost(3)
    assert lease.held == (4, 16.0)
