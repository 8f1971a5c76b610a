"""The table that node and runner share is true between any two steps of who writes it and who reads it."""

from __future__ import annotations

import mmap
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

import pytest

from quorate.executor.running.ipc.slot_table import LEASE_MARGIN_S, SLOTS_MAX, TABLE_BYTES, SlotTable

NOW = 1000.0


def at_each_line(function: Callable[..., object], do: Callable[[], None]) -> Callable[[], None]:
    """Until the returned function is called, `do` happens before each line of `function`, as another process may act there."""

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        if frame.f_code is not function.__code__:
            return None
        if event == "line":
            do()
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    return lambda: sys.settrace(before)


@pytest.fixture
def table() -> SlotTable:
    return SlotTable(mmap.mmap(-1, TABLE_BYTES))


def test_a_lease_is_held_until_shortly_before_its_hour_and_no_other_is(table: SlotTable) -> None:
    assert not table.has_lease(7, NOW)
    table.set_lease(7, NOW + 10)
    assert table.has_lease(7, NOW)
    assert table.has_lease(7, NOW + 10 - LEASE_MARGIN_S - 0.01)
    assert not table.has_lease(7, NOW + 10 - LEASE_MARGIN_S)
    assert not table.has_lease(6, NOW)
    table.set_lease(7, NOW + 20)
    assert table.has_lease(7, NOW + 10)


def test_who_reads_while_another_lease_is_written_never_takes_its_hour_for_that_of_the_old_one(
    table: SlotTable,
) -> None:
    # Given an old lease whose hour is over
    table.set_lease(7, NOW - 10)
    seen: list[tuple[bool, bool]] = []
    # When the new one is written
    stop = at_each_line(SlotTable.set_lease, lambda: seen.append((table.has_lease(7, NOW), table.has_lease(8, NOW))))
    table.set_lease(8, NOW + 10)
    stop()
    # Then
    assert len(seen) == 4
    assert {old for old, _ in seen} == {False}
    assert table.has_lease(8, NOW)


def test_who_reads_while_another_lease_is_written_never_takes_the_old_hour_for_that_of_the_new_one(
    table: SlotTable,
) -> None:
    table.set_lease(7, NOW + 10)
    seen: list[bool] = []
    stop = at_each_line(SlotTable.set_lease, lambda: seen.append(table.has_lease(8, NOW)))
    table.set_lease(8, NOW - 10)
    stop()
    assert len(seen) == 4
    assert set(seen) == {False}


@pytest.mark.parametrize("line", range(3))
def test_who_is_overtaken_by_a_writer_while_it_reads_does_not_take_the_new_hour_for_the_old_lease(
    table: SlotTable, line: int
) -> None:
    table.set_lease(7, NOW - 10)
    lines: list[None] = []

    def write() -> None:
        lines.append(None)
        if len(lines) == line + 1:
            table.set_lease(8, NOW + 10)

    stop = at_each_line(SlotTable.has_lease, write)
    is_held = table.has_lease(7, NOW)
    stop()
    assert len(lines) > line
    assert not is_held


def test_a_renewal_is_never_seen_as_an_end(table: SlotTable) -> None:
    table.set_lease(7, NOW + 10)
    seen: list[bool] = []
    stop = at_each_line(SlotTable.set_lease, lambda: seen.append(table.has_lease(7, NOW)))
    table.set_lease(7, NOW + 20)
    stop()
    assert set(seen) == {True}


def test_something_outlives_its_lease_when_the_hour_is_over_or_another_is_held(table: SlotTable) -> None:
    table.set_lease(7, NOW + 10)
    assert not table.has_expired_lease(NOW + 99), "nothing runs"
    table.leases[SLOTS_MAX - 1] = 7
    assert not table.has_expired_lease(NOW)
    assert table.has_expired_lease(NOW + 10)
    table.set_lease(8, NOW + 99)
    assert table.has_expired_lease(NOW)
    table.leases[SLOTS_MAX - 1] = 0
    table.leases[3] = 8
    assert not table.has_expired_lease(NOW)


def test_the_columns_do_not_touch_one_another(table: SlotTable) -> None:
    table.numbers[SLOTS_MAX - 1], table.starts[0], table.starts[SLOTS_MAX - 1] = 5, 1.5, 2.5
    table.leases[0], table.last_started = 7, 9
    table.set_lease(3, 4.0)
    table.record_lease_kill()
    assert (table.numbers[SLOTS_MAX - 1], table.starts[0], table.starts[SLOTS_MAX - 1]) == (5, 1.5, 2.5)
    assert (table.leases[0], table.last_started, table.was_killed_for_lease) == (7, 9, True)
    assert table.running() == [(5, 2.5)]
