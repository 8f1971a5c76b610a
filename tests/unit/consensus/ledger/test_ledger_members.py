"""Members: what the last applied change said."""

from __future__ import annotations

import pytest

from quorate.consensus import operations
from quorate.consensus.ledger.members import MEMBERS_MAX
from tests.ledger_driver import Driver, Refusal


def test_members_are_unknown_until_the_first_change_and_then_what_the_last_said() -> None:
    ledger = Driver()
    ledger.open("a")
    assert ledger.machine.members.voters == ()
    assert ledger.do(operations.change_group(["b", "a"], ["c", "b", "a"])) == ("a", "b", "c")
    assert ledger.do(operations.change_group("abc", "ac")) == ("a", "c")
    assert ledger.machine.members.voters == ("a", "c")
    ledger.reload()
    assert ledger.twin.members.voters == ("a", "c")


def test_a_change_of_the_group_is_alone_in_its_entry() -> None:
    assert operations.change_group("ab", "abc").is_membership_change


def test_a_group_has_a_size() -> None:
    ledger = Driver()
    ledger.open("a")
    many = [f"n{number:02}" for number in range(MEMBERS_MAX + 1)]
    with pytest.raises(Refusal, match="group"):
        ledger.do(operations.change_group(many[1:], many))
    with pytest.raises(ValueError, match="last node"):
        operations.change_group(["a"], [])
