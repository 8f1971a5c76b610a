"""Shares: what all open sessions hold of a total is never more than it."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.consensus import ShareRow, operations
from quorate.consensus.ledger.commands import Opcode
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.shares import NAMES_MAX, Share
from tests.ledger_driver import Driver, Refusal


def hold(ledger: Driver, session: int, count: int, total: int = 5, wanted: int = 5) -> int:
    [held] = ledger.do(operations.share([ShareRow("charge", total, count, wanted)]), session)
    return held


def test_each_gets_what_the_others_leave() -> None:
    ledger = Driver()
    one, other = ledger.open("a"), ledger.open("b")
    assert hold(ledger, one, 4) == 4
    assert hold(ledger, other, 4) == 1
    assert hold(ledger, one, 1) == 1
    assert hold(ledger, other, 4) == 4
    assert ledger.machine.shares.of("charge") == {one: Share(1, 5), other: Share(4, 5)}
    ledger.reload()


def test_a_closed_session_holds_nothing() -> None:
    ledger = Driver()
    one, other = ledger.open("a"), ledger.open("b")
    hold(ledger, one, 5)
    ledger.close(one)
    assert ledger.machine.shares.of("charge") == {}
    assert hold(ledger, other, 5) == 5
    with pytest.raises(Refusal, match="is closed"):
        hold(ledger, one, 1)


def test_a_lower_total_takes_nothing_away_and_gives_nothing_more() -> None:
    ledger = Driver()
    one, other = ledger.open("a"), ledger.open("b")
    hold(ledger, one, 5)
    assert hold(ledger, one, 5, total=2) == 5
    assert hold(ledger, other, 1, total=2) == 0
    assert hold(ledger, one, 1, total=2) == 1
    assert hold(ledger, other, 1, total=2) == 1


def test_names_that_nobody_shares_any_more_make_room() -> None:
    ledger = Driver()
    one = ledger.open("a")
    names = [f"handler-{number}" for number in range(NAMES_MAX)]
    for start in range(0, NAMES_MAX, 100):
        ledger.do(operations.share([ShareRow(name, 1, 1, 1) for name in names[start : start + 100]]), one)
    with pytest.raises(Refusal, match="1000 totals"):
        hold(ledger, one, 1)
    ledger.do(operations.share([ShareRow(names[0], 1, 0, 0)]), one)
    assert hold(ledger, one, 1) == 1


@pytest.mark.parametrize("row", [["", 1, 1, 1], ["x" * 300, 1, 1, 1], ["x", -1, 1, 1], ["x", 1, 1], ["x", 1, 1, "1"]])
def test_what_is_no_share_changes_nothing(row: list[Any]) -> None:
    ledger = Driver()
    one = ledger.open("a")
    with pytest.raises(Refusal, match="malformed"):
        ledger.raw([Opcode.SHARE, one, [["y", 1, 1, 1], row]], "a")
    assert not ledger.machine.shares


def test_a_snapshot_names_the_table_only_when_something_was_shared() -> None:
    """Version 0.1 does not know it, and would refuse the snapshot."""
    ledger = Driver()
    one = ledger.open("a")
    assert not any(name.startswith("shares") for name, _ in ledger.machine.freeze())
    hold(ledger, one, 2)
    twin = LedgerMachine()
    twin.load(ledger.machine.freeze())
    assert twin.shares.of("charge") == {one: Share(2, 5)}
