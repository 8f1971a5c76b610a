"""The tables of the ledger alone answer as a group does."""

from __future__ import annotations

import pytest

from quorate.cluster.node.schedules.schedule_check import checked
from quorate.cluster.node.schedules.schedules_table import SchedulesTable, add, run
from quorate.cluster.values.schedule import Schedule
from quorate.consensus import CommandRefused, Outcome, SingleLedger


def test_a_value_belongs_to_its_first_key_until_its_time_is_over_and_the_key_executed() -> None:
    ledger = SingleLedger()
    first, second = ledger.reserve(2)
    assert ledger.bind("order:1", first, 100, now_ms=0) == first
    assert ledger.bind("order:1", second, 200, now_ms=150) == first, "it was not executed"
    ledger.execute(first)
    assert ledger.bind("order:1", second, 200, now_ms=50) == first, "its time is not over"
    assert ledger.bind("order:1", second, 200, now_ms=150) == second


def test_the_first_outcome_of_a_key_stays_and_is_counted() -> None:
    ledger = SingleLedger()
    keys = ledger.reserve(4)
    ledger.execute(keys[0])
    ledger.execute(keys[1], Outcome.CANCELLED)
    ledger.execute(keys[1], Outcome.DONE)
    ended, still_open = ledger.tally([range(keys.start, keys.stop)])
    assert (ended[Outcome.DONE], ended[Outcome.CANCELLED], still_open) == (1, 1, [keys[2], keys[3]])


def test_a_table_of_another_package_is_asked_by_its_opcode() -> None:
    table = SchedulesTable()
    ledger = SingleLedger([table])
    nightly = checked(Schedule(name="nightly", handler="add", arguments=b"", cron="0 2 * * *"))
    assert ledger.command(add(nightly, "me", is_replacing=False), now_ms=7) is True
    assert table.states()["nightly"].added_ms == 7
    with pytest.raises(CommandRefused, match="a key of its own"):
        ledger.command(run("nightly", 1), now_ms=8)
