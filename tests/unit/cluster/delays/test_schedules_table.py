"""The table of schedules: what operators do to them, and what a wrong clock cannot do."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgpack
import pytest
from pydantic import BaseModel

from quorate.cluster.node.schedules.schedule_state import Firing, read_schedule, schedule_row
from quorate.cluster.node.schedules.schedules_table import (
    SchedulesTable,
    add,
    confirm,
    fire,
    pause,
    remove,
    resume,
    rewind,
    run,
)
from quorate.cluster.values.schedule import Schedule
from quorate.consensus import CommandRefused, Context, Outcome
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.packed.sharded_bitmap import from_ranges
from quorate.executor import encode_arguments
from quorate.executor.values.encoding.time_zones import without_repairs

HOURLY = Schedule(name="s", handler="h", arguments=b"", every_ms=3_600_000)


class Table(SchedulesTable):
    """Takes commands at a given time, with a hundred keys handed out."""

    def __init__(self) -> None:
        super().__init__()
        self.machine = LedgerMachine()
        self.machine.blocks.next_key = 101

    def do(self, command: list[Any], at_ms: int = 0) -> Any:
        machine = self.machine
        return self.apply(
            command,
            Context(
                proposer=1, time_ms=at_ms, sessions=machine.sessions, blocks=machine.blocks, executed=machine.executed
            ),
        )

    def fire(self, through_ms: int, *firings: Firing) -> None:
        state = self.get("s")
        assert state is not None
        self.do(fire(state, through_ms, firings, None))


@pytest.fixture
def table() -> Table:
    made = Table()
    made.do(add(HOURLY, "me", is_replacing=False), 1000)
    return made


def decided_through_ms(table: Table) -> int:
    state = table.get("s")
    assert state is not None
    return state.decided_through_ms


def test_a_schedule_of_release_0_3_is_the_same_with_the_repairs_of_its_models(table: Table) -> None:
    class Patch(BaseModel):
        email: str | None = None

    new = replace(HOURLY, name="patch", arguments=encode_arguments([Patch()], {}))
    assert table.do(add(replace(new, arguments=without_repairs(new.arguments)), "you", is_replacing=False)) is True
    assert table.do(add(new, "you", is_replacing=False)) is False
    assert table.do(add(new, "you", is_replacing=True)) is True


def test_the_same_content_is_the_same_schedule_and_other_content_needs_a_word(table: Table) -> None:
    other = replace(HOURLY, handler="g")
    assert table.do(add(HOURLY, "you", is_replacing=False)) is False
    with pytest.raises(CommandRefused, match="there is a schedule 's' with other content"):
        table.do(add(other, "you", is_replacing=False))
    assert table.do(add(other, "you", is_replacing=True)) is True
    state = table.get("s")
    assert state is not None
    assert (state.schedule, state.who) == (other, "you")


def test_nobody_fires_again_what_a_clock_ahead_has_fired(table: Table) -> None:
    table.fire(9000, Firing(9000, 1))
    for command in (pause("s", "me"), resume("s", "me"), add(replace(HOURLY, handler="g"), "me", is_replacing=True)):
        table.do(command, 5000)
        assert decided_through_ms(table) == 9000


def test_what_falls_into_a_pause_is_dropped_but_a_single_time_waits(table: Table) -> None:
    table.do(add(Schedule(name="once", handler="h", arguments=b"", at_ms=2000), "me", is_replacing=False))
    for name in ("s", "once"):
        table.do(pause(name, "me"), 1500)
        table.do(resume(name, "me"), 5000)
    states = table.states()
    assert (states["s"].decided_through_ms, states["once"].decided_through_ms) == (5000, 0)


def test_run_now_is_safe_to_repeat_with_its_key(table: Table) -> None:
    assert table.do(run("s", 5), 2000) == table.do(run("s", 5), 3000) == 5
    state = table.get("s")
    assert state is not None
    assert state.open == (Firing(2000, 5),)
    table.do(confirm("s", [5]))
    table.do(run("s", 5), 4000)
    table.machine.executed.mark(from_ranges([5, 7]), Outcome.DONE)
    table.do(run("s", 5), 4000)
    state = table.get("s")
    assert state is not None
    assert (state.open, state.fired, state.last) == ((), 1, Firing(2000, 5))
    with pytest.raises(CommandRefused, match="a key of its own that was handed out"):
        table.do(run("s", 101))


def test_run_now_is_refused_while_a_run_may_have_no_company(table: Table) -> None:
    table.do(add(replace(HOURLY, overlap="skip"), "me", is_replacing=True))
    table.do(run("s", 5))
    with pytest.raises(CommandRefused, match="the last run of schedule 's' is not over"):
        table.do(run("s", 6))


def test_a_removed_schedule_that_comes_back_is_another_one(table: Table) -> None:
    before = table.get("s")
    assert before is not None
    table.do(remove("s"))
    with pytest.raises(CommandRefused, match="there is no schedule 's'"):
        table.do(pause("s", "me"))
    table.do(add(HOURLY, "me", is_replacing=False), 1000)
    with pytest.raises(CommandRefused, match="was changed, or decided by another node"):
        table.do(fire(before, 9000, [Firing(9000, 1)], None))


def test_what_an_older_version_wrote_is_read_and_what_says_nothing_new_it_can_read() -> None:
    """A schedule had 14 fields in the first version."""
    first = ["s", "h", b"", "", 3_600_000, 0, "UTC", "", "normal", "", "once", "allow", 0, ""]
    assert read_schedule(first) == HOURLY
    assert schedule_row(HOURLY) == first
    expiring = replace(HOURLY, expires_ms=5)
    assert read_schedule(schedule_row(expiring)) == expiring
    with pytest.raises(ValueError, match="a newer node wrote"):
        read_schedule([*schedule_row(replace(HOURLY, tags=("a",))), "more"])


def test_who_replaces_the_arguments_only_loses_no_firing_and_has_none_again(table: Table) -> None:
    table.fire(3_601_000, Firing(3_601_000, 1))
    before = table.get("s")
    table.do(add(replace(HOURLY, arguments=b"new"), "deploy", is_replacing=True), 7_000_000)
    after = table.get("s")
    assert before is not None
    assert after is not None
    assert (
        (after.added_ms, after.decided_through_ms) == (before.added_ms, before.decided_through_ms) == (1000, 3_601_000)
    )


def test_a_schedule_with_a_tenant_and_tags_is_restored_and_keeps_older_nodes_out(table: Table) -> None:
    assert table.protocol_min == 0
    tagged = replace(HOURLY, name="acme", tenant="acme", tags=("nightly",))
    table.do(msgpack.unpackb(msgpack.packb(add(tagged, "me", is_replacing=False))))
    copy = SchedulesTable()
    copy.load(list(table.freeze()), table.snapshot_version)
    assert (copy.get("acme").schedule, copy.protocol_min) == (tagged, 7)


def test_a_schedule_that_a_wrong_clock_has_moved_days_ahead_is_rewound(table: Table) -> None:
    week_ms = 7 * 86_400_000
    table.fire(week_ms, Firing(week_ms, 1))
    assert table.do(rewind("s"), week_ms - 600_000) is False
    assert table.do(rewind("s"), 5000) is True
    assert (table.get("s").decided_through_ms, table.get("s").open) == (5000, (Firing(week_ms, 1),))
    copy = SchedulesTable()
    copy.load(list(table.freeze()), table.snapshot_version)
    assert (SchedulesTable().protocol_min, copy.protocol_min) == (0, 7)
