"""Pausing a schedule also blocks a firing that the leader has already prepared."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.schedules.schedule_state import Firing, ScheduleState
from quorate.cluster.node.schedules.schedules import Schedules
from quorate.cluster.node.schedules.schedules_table import SchedulesTable, add, fire
from quorate.cluster.values.schedule import Schedule
from quorate.consensus import KeyService, Refused
from quorate.executor import encode_arguments

WITHIN_S = 10.0


class ScheduleHarness:
    """A one-node ledger with an hourly schedule, and the operator's API for it."""

    def __init__(self, keys: KeyService, table: SchedulesTable) -> None:
        self.keys, self.table = keys, table
        self.schedules = Schedules(keys, table, submits=None)  # only adding a schedule needs `submits`
        keys.command(
            add(
                Schedule(name="s", handler="h", arguments=encode_arguments((), {}), every_ms=3_600_000),
                "me",
                is_replacing=False,
            )
        )

    def state(self) -> ScheduleState:
        state = self.table.get("s")
        assert state is not None
        return state

    def decision(self) -> list[Any]:
        """Return the command with which the leader would now fire the schedule once."""
        before, [key] = self.state(), self.keys.reserve(1)
        due_ms = before.decided_through_ms + 3_600_000
        return fire(before, due_ms, [Firing(due_ms, key)], None)

    def change(self, verb: str) -> None:
        self.schedules.change(verb, "s", key=0, who="me", timeout_s=WITHIN_S)


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[ScheduleHarness]:
    table = SchedulesTable()
    with KeyService(free_addresses(1)[0], [], tmp_path, tables=[table]) as keys:
        yield ScheduleHarness(keys, table)


def test_a_firing_prepared_before_a_pause_is_refused(harness: ScheduleHarness) -> None:
    late = harness.decision()
    harness.change("pause")
    with pytest.raises(Refused, match="decided by another node"):
        harness.keys.command(late)
    assert (harness.state().fired, harness.state().is_paused) == (0, True)


def test_a_resumed_schedule_fires(harness: ScheduleHarness) -> None:
    harness.change("pause")
    harness.change("pause")
    harness.change("resume")
    harness.keys.command(harness.decision())
    assert harness.state().fired == 1
