"""The vote of a member that stays away moves on, and never while too few could agree."""

from __future__ import annotations

import pytest

from quorate.cluster.node.members.votes import Change, VoterReplacement, promotion_refusal


def test_another_node_comes_before_the_lost_one_goes() -> None:
    votes = VoterReplacement(10.0)
    assert votes.next("abc", "b", "ed", 0.0) is None
    assert votes.next("abc", "b", "ed", 9.0) is None
    assert votes.next("abc", "b", "ed", 10.0) == Change(add="d")
    assert votes.next("abcd", "b", "e", 11.0) == Change(remove="b")
    assert votes.next("acd", "", "e", 12.0) is None


def test_who_came_back_in_time_keeps_its_vote() -> None:
    votes = VoterReplacement(10.0)
    votes.next("abc", "b", "d", 0.0)
    votes.next("abc", "", "d", 5.0)
    assert votes.next("abc", "b", "d", 12.0) is None


@pytest.mark.parametrize(("members", "away", "others"), [("abc", "bc", "d"), ("ab", "b", "d"), ("abc", "b", "")])
def test_nothing_is_changed_where_it_would_not_help(members: str, away: str, others: str) -> None:
    votes = VoterReplacement(1.0)
    votes.next(members, away, others, 0.0)
    assert votes.next(members, away, others, 9.0) is None


@pytest.mark.parametrize(
    ("members", "chosen", "instead_of", "why"),
    [
        ("abc", "de", "", ""),
        ("ab", "c", "", ""),
        ("abc", "d", "a", ""),
        ("bcd", "d", "a", ""),  # asked again after it was done
        ("abc", "d", "", "4 voters tolerate no more failures than 3"),
        ("abcdefg", "hi", "", "9 voters are too many"),
        ("abc", "d", "e", "e is not a voter"),
        ("abc", "d", "d", "d is not a voter"),
        ("abc", "a", "a", "cannot be both promoted and replaced"),
    ],
)
def test_votes_are_odd_and_seven_at_most(members: str, chosen: str, instead_of: str, why: str) -> None:
    refused = promotion_refusal(members, chosen, instead_of)
    assert (why in refused) if why else not refused
