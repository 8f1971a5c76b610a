"""A task as a row of the outbox: nothing of it is lost, its times stay what they were, and what cannot be submitted says why."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.outbox.outbox_table import (
    BATCH_BYTES_MAX,
    FORMAT,
    REFUSALS_MAX,
    OutboxRow,
    OutboxTable,
    RowUpdate,
    row_values,
    rows_that_fit,
    task_of,
    update_after_submit,
)
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.task import TASK_OPTIONS, NewTask, Submitted

NOW_MS = 1_800_000_000_000.5
GIVEN = {
    "priority": "low",
    "kind": "4k",
    "tags": ["a", "b"],
    "unique": "order:1",
    "unique_for_s": 5.0,
    "guarantee": "at-most-once",
    "delay_s": 60.0,
    "when_due": "requeue",
    "expires_s": 30.0,
    "tenant": "acme",
    "cost": 3,
    "after": [5, 3],
    "run_if": "failed",
    "alias": "invoice-7",
}


def row(task: NewTask, **changed: Any) -> OutboxRow:
    values = row_values(task, now_ms=NOW_MS, index=0, random_bits=1)
    return OutboxRow(**{**values, "try_ms": 0, "refusals": 0, "error": None, **changed})


def test_every_option_of_a_task_is_in_its_row() -> None:
    others = {"at_ms", "order_key", "debounce_key", "max_delay_s"}
    assert set(GIVEN) == {one.name for one in TASK_OPTIONS} - others, "this test knows all options"
    task = replace(new_task("ship", {"dealy_s": 1}, **GIVEN), key=7, unsure=("dealy_s",))  # type: ignore[arg-type]
    task = replace(task, trace="00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", metadata=b"\x00\xff")
    due_ms = 1_800_000_060_001  # a delay is a time once it is written
    assert task_of(row(task), NOW_MS) == replace(task, delay_s=0.0, at_ms=due_ms)
    assert task_of(row(replace(task, parent=5)), NOW_MS).parent == 5
    ordered = new_task("ship", [1], order_key="account:7")
    assert task_of(row(ordered), NOW_MS) == ordered
    debounced = new_task("ship", [1], debounce_key="doc:1", delay_s=2, max_delay_s=30)
    assert task_of(row(debounced), NOW_MS) == debounced


def test_a_row_sorts_after_one_from_a_machine_with_a_faster_clock() -> None:
    task = new_task("ship", [1], order_key="account:7")
    first = row_values(task, now_ms=NOW_MS + 5000, index=3, random_bits=9)["id"]
    assert row_values(task, now_ms=NOW_MS, index=0, random_bits=1, after=first)["id"] > first


def test_a_delay_and_an_expiry_count_from_the_submit_however_late_the_relay() -> None:
    expiring = row(new_task("ship", [1], expires_s=30))
    at_once, later, too_late = (task_of(expiring, NOW_MS + after_ms) for after_ms in (0, 10_000, 40_000))
    assert [one.expires_s for one in (at_once, later) if isinstance(one, NewTask)] == pytest.approx([30, 20], abs=0.001)
    assert isinstance(too_late, NewTask)
    assert 0 < too_late.expires_s < 0.001  # submitted, so that its status says that it expired

    both = task_of(row(new_task("ship", [1], delay_s=60, expires_s=30)), NOW_MS + 70_000)
    assert isinstance(both, NewTask)
    assert both.expires_s == pytest.approx(20, abs=0.01)


def test_rows_are_in_the_order_of_their_submits() -> None:
    task = new_task("ship", [1])
    places = [(NOW_MS, 0), (NOW_MS, 1), (NOW_MS, 300), (NOW_MS + 0.01, 0)]
    ids = [row_values(task, now_ms=at, index=index, random_bits=9)["id"] for at, index in places]
    assert ids == sorted(ids)
    assert {len(one) for one in ids} == {32}


@pytest.mark.parametrize("changed", [{"format": FORMAT + 1}, {"options": '{"colour": "red"}'}])
def test_a_row_of_a_later_release_waits_for_its_relay(changed: dict[str, Any]) -> None:
    found = task_of(row(new_task("ship", [1]), **changed), NOW_MS)
    assert isinstance(found, RowUpdate)
    assert found.try_ms is not None
    assert "upgrade the relay" in found.error


@pytest.mark.parametrize("options", ["{", "[]", '{"expires_ms": "soon"}', '{"metadata": "?"}', '{"unsure": 1}'])
def test_a_row_that_cannot_be_read_is_refused(options: str) -> None:
    found = task_of(row(new_task("ship", [1]), options=options), NOW_MS)
    assert isinstance(found, RowUpdate)
    assert found.try_ms is None


def test_a_malformed_trace_context_does_not_hold_a_row_back() -> None:
    task = new_task("ship", [1])
    assert task_of(row(task, options='{"trace": 7}'), NOW_MS) == task


def test_what_an_answer_makes_of_a_row() -> None:
    def after(code: str, refusals: int = 0, retry_after_s: float = 0.0) -> RowUpdate | None:
        return update_after_submit(
            Submitted(key=7, error="why", code=code, retry_after_s=retry_after_s), refusals, NOW_MS
        )

    assert update_after_submit(Submitted(key=7), 0, NOW_MS) is None
    assert after("unavailable", 3) == RowUpdate(int(NOW_MS) + 1000, 3, "why")
    assert after("resource-exhausted", retry_after_s=9.0) == RowUpdate(int(NOW_MS) + 9000, 0, "why")
    assert after("unknown-handler", 2) == after("invalid", 2) == RowUpdate(int(NOW_MS) + 4000, 3, "why")
    assert after("unknown-handler", REFUSALS_MAX - 1) == RowUpdate(None, REFUSALS_MAX, "why")


def test_a_round_reads_no_more_than_a_relay_should_hold() -> None:
    assert rows_that_fit([10, 20, 30]) == 3
    assert rows_that_fit([BATCH_BYTES_MAX, 1, 1]) == 1
    assert rows_that_fit([BATCH_BYTES_MAX + 1, 1]) == 1


@pytest.mark.parametrize("name", ["", "a b", "a;DROP TABLE b", "a.b.c", "1a", "a\n", 'a"'])
def test_a_table_has_a_plain_name(name: str) -> None:
    with pytest.raises(SettingsError, match="not a valid table name"):
        OutboxTable(name)
    assert OutboxTable("shop.outbox").name == "shop.outbox"


def test_what_no_node_would_take_is_refused_at_once() -> None:
    for options in ({"delay_s": -1}, {"priority": "urgent"}, {"expires_s": -1}, {"delay_s": 1, "when_due": "never"}):
        with pytest.raises(Refused):
            row(new_task("ship", [1], **options))  # type: ignore[arg-type]
