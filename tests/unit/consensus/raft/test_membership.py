"""The group is what the last record in the log says, and one node changes at a time."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.raft.membership import (
    MEMBERSHIP,
    MembershipChange,
    MembershipHistory,
    decode_membership_change,
    refusal,
)

GROUP = ("a", "b", "c")


def change(*, before: tuple[str, ...] = GROUP, after: tuple[str, ...] = (*GROUP, "d")) -> MembershipChange:
    return MembershipChange(proposer=1, seq=7, before=before, after=after)


def why_not(asked: MembershipChange, **changes: Any) -> str | None:
    situation: dict[str, Any] = {
        "group": GROUP,
        "change_in_log": False,
        "own_term_applied": True,
        "known": False,
        "proposer_lags": False,
        "leader": "a",
        "missing_entries": {"d": 0},
        "responsive": {*GROUP, "d"},
    }
    return refusal(asked, **{**situation, **changes})


def test_a_node_that_has_caught_up_is_added_and_a_member_removed() -> None:
    assert why_not(change()) is None
    assert why_not(change(after=("a", "b"))) is None


@pytest.mark.parametrize(
    ("asked", "situation", "reason"),
    [
        (change(), {"change_in_log": True}, "not been applied yet"),
        (change(), {"own_term_applied": False}, "not been applied yet"),
        (change(), {"known": True}, "already been made"),
        (change(), {"proposer_lags": True}, "had not applied the previous change"),
        (change(), {"group": ("a", "b")}, "the members are now a, b"),
        (change(), {"missing_entries": {}}, "not connected"),
        (change(), {"missing_entries": {"d": 5_000}}, "caught up"),
        (change(after=(*GROUP, "d", "e")), {"missing_entries": {"d": 0, "e": 0}}, "one node at a time"),
        (change(after=("a", "b", "d")), {}, "one node at a time"),
        (change(after=GROUP), {"group": ("a", "b")}, "the members are now a, b"),
        (change(after=("a", "b")), {"responsive": {"a", "c"}}, "cost the quorum"),
        (change(), {"responsive": {"a", "b"}}, "cost the quorum"),
        (change(after=("b", "c")), {}, "must transfer leadership"),
        (change(before=("a",), after=()), {"group": ("a",)}, "one node at a time"),
    ],
)
def test_a_leader_refuses_a_change_that_could_break_the_overlap_of_majorities(
    asked: MembershipChange, situation: dict[str, Any], reason: str
) -> None:
    answer = why_not(asked, **situation)
    assert answer is not None
    assert reason in answer


def test_a_change_is_read_from_its_entry_and_nothing_else_is_taken_for_one() -> None:
    entry = encode_entry(Entry(1, 7, 7, 0, [[Opcode.GROUP, list(GROUP), [*GROUP, "d"]]]))
    assert decode_membership_change(MEMBERSHIP + entry) == change()
    assert decode_membership_change(b"\x00\x01" + entry) is None
    assert decode_membership_change(MEMBERSHIP + b"rubbish") is None
    other = encode_entry(Entry(1, 7, 7, 0, [[Opcode.BARRIER]]))
    assert decode_membership_change(MEMBERSHIP + other) is None


def test_a_record_that_is_cut_off_takes_its_group_with_it() -> None:
    log = MembershipHistory(GROUP)
    log.append(10, ("d", *GROUP))
    assert log.current == (*GROUP, "d")
    log.truncate(11)
    assert log.changed_at == 10
    log.truncate(10)
    assert (log.current, log.changed_at) == (GROUP, 0)


def test_the_group_at_an_index_is_that_of_the_last_record_before_it_also_after_compaction() -> None:
    log = MembershipHistory(("a",))
    for index, members in ((5, ("a", "b")), (9, GROUP), (20, ("a", "b"))):
        log.append(index, members)
    assert [log.at(index) for index in (4, 5, 8, 9, 30)] == [("a",), ("a", "b"), ("a", "b"), GROUP, ("a", "b")]
    log.compact(12)
    assert (log.at(12), log.current) == (GROUP, ("a", "b"))
    log.truncate(20)
    assert log.current == GROUP
