"""The table of debounced tasks, its upkeep, and the steps of a submit."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.node.ordering import bursts
from quorate.cluster.node.ordering.burst_rebuild import QueuedRevision, rebuilding_commands
from quorate.cluster.node.ordering.bursts import Joined, age, cancel, close, confirm, drop, join
from quorate.cluster.node.ordering.order_upkeep import GENERATION_S, BurstUpkeep, OrderCursor
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.submitting.debounced_store import Command, Debounced, Write, run_steps, store_debounced
from quorate.cluster.values.refusals import STILL_WRITING, encode_new_task
from quorate.consensus import CommandRefused, Outcome, SingleLedger

ORDER, NOW_MS = 5, 1_800_000_000_000


class Ledger(SingleLedger):
    def __init__(self) -> None:
        self.orders = OrderTable()
        self.table = self.orders.bursts
        super().__init__([self.orders, self.table])

    def apply(self, command: list[Any]) -> Any:
        return self.command(command, now_ms=0)

    def join(self, order: int = ORDER, *, submit_key: int = 0, max_delay_ms: int = 0, after_ms: int = 0) -> Joined:
        return Joined(*self.apply(join([(order, submit_key, max_delay_ms)], NOW_MS + after_ms))[0])

    def submit(self, order: int = ORDER, *, submit_key: int = 0, **more: int) -> int:
        joined = self.join(order, submit_key=submit_key, **more)
        assert self.apply(confirm([(joined.key, joined.revision, submit_key)])) == [True]
        return joined.key


@pytest.fixture
def ledger() -> Ledger:
    return Ledger()


def test_only_a_confirmed_submit_supersedes_a_record(ledger: Ledger) -> None:
    key = ledger.submit()
    assert ledger.join()[:2] == (key, 2)
    assert not ledger.table.is_superseded(key, 1)
    assert ledger.submit() == key
    assert [ledger.table.is_superseded(key, revision) for revision in (1, 2, 3)] == [True, True, False]


def test_a_burst_stays_open_until_the_task_before_it_has_finished(ledger: Ledger) -> None:
    first = ledger.submit()
    ledger.apply(close([(ORDER, first, 1)]))
    second = ledger.submit()
    ledger.apply(close([(ORDER, second, 1)]))
    assert ledger.submit() == second != first
    ledger.execute(first)
    ledger.apply(close([(ORDER, second, 1), (ORDER, second, 2)]))
    assert ledger.table.is_chosen(second, 2)
    assert list(ledger.orders.keys_of(ORDER)) == [second]


def test_a_submit_after_the_deadline_opens_the_next_burst(ledger: Ledger) -> None:
    first = ledger.submit(max_delay_ms=100)
    assert ledger.submit(max_delay_ms=100, after_ms=99) == first
    assert ledger.submit(max_delay_ms=100, after_ms=100) != first
    assert ledger.table.is_chosen(first, 2)


def test_only_an_open_burst_is_cancelled(ledger: Ledger) -> None:
    closed = ledger.submit()
    ledger.apply(close([(ORDER, closed, 1)]))
    still_open = ledger.submit()
    ledger.apply(cancel([closed, still_open]))
    assert (ledger.outcome(closed), ledger.outcome(still_open)) == (None, Outcome.CANCELLED)


def test_a_lost_burst_is_dropped_unless_it_has_stored_another_record(ledger: Ledger) -> None:
    key = ledger.submit()
    ledger.submit()
    ledger.apply(close([(ORDER, key, 2)]))
    ledger.apply(drop([(ORDER, key, 1)]))
    assert len(ledger.table) == 1
    ledger.apply(drop([(ORDER, key, 2)]))
    assert (len(ledger.table), len(ledger.orders)) == (0, 0)


def test_the_leader_frees_finished_and_abandoned_bursts_and_old_submit_keys(ledger: Ledger) -> None:
    finished, abandoned, waiting = ledger.submit(1, submit_key=7), ledger.join(2).key, ledger.submit(3)
    ledger.execute(finished)
    upkeep = BurstUpkeep(ledger.table, lambda keys: [ledger.outcome(key) is not None for key in keys])
    for now in (0.0, 1.0, GENERATION_S, 2 * GENERATION_S):
        assert ledger.join(1, submit_key=7) == Joined(finished)
        for command in upkeep.poll(now, NOW_MS + int(1000 * now)):
            ledger.apply(command)
    assert [key for key, _ in ledger.table.items()] == [waiting]
    assert (ledger.outcome(abandoned), ledger.table.submit_keys) == (Outcome.CANCELLED, 0)


def test_a_task_blocks_its_order_once_a_burst_is_open_behind_it(ledger: Ledger) -> None:
    def blocking() -> list[int]:
        cursor = OrderCursor(ledger.orders)
        return [key for _ in range(2) for key in cursor.next_blocking_keys(lambda keys: [False] * len(keys))]

    ledger.apply(close([(ORDER, first := ledger.submit(), 1)]))
    assert blocking() == []
    ledger.submit()
    assert blocking() == [first]


def rebuild(ledger: Ledger, records: list[tuple[int, int, int]]) -> None:
    """Rebuild twice, as two nodes may. A record is a key, a revision and a due time."""
    queued = [QueuedRevision(ORDER, key, revision, NOW_MS - 5, due_ms) for key, revision, due_ms in records]
    for command in 2 * rebuilding_commands(ledger.table, queued, NOW_MS):
        ledger.apply(command)


@pytest.mark.parametrize("known", [0, 1, 2, 3])
def test_a_delayed_task_keeps_merging_however_many_of_its_submits_a_restored_ledger_knows(
    ledger: Ledger, known: int
) -> None:
    [key] = {ledger.submit() for _ in range(known)} or ledger.reserve(1)
    rebuild(ledger, [(key, 2, NOW_MS - 1), (key, 3, NOW_MS + 1)])
    copy = Ledger()
    copy.table.load(list(ledger.table.freeze()), ledger.table.version)
    assert ledger.table.is_superseded(key, 2)
    assert ledger.join()[:2] == copy.join()[:2] == (key, 4)


@pytest.mark.parametrize(
    "revisions",
    [
        pytest.param([(2, 0)], id="queued or retrying"),
        pytest.param([(2, NOW_MS)], id="due"),
        pytest.param([(2, 0), (2, NOW_MS + 1)], id="run early"),
        pytest.param([(1, 0), (2, NOW_MS + 1)], id="perhaps closed at an earlier revision"),
    ],
)
def test_a_rebuild_closes_a_burst_that_cannot_safely_stay_open(
    ledger: Ledger, revisions: list[tuple[int, int]]
) -> None:
    key = ledger.submit()
    rebuild(ledger, [(key, *each) for each in revisions])
    assert ledger.table.is_chosen(key, 2)


def test_a_rebuild_leaves_only_the_last_burst_of_a_debounce_key_open(ledger: Ledger) -> None:
    first, second = ledger.submit(), ledger.reserve(1)[0]
    rebuild(ledger, [(first, 1, NOW_MS + 1), (second, 1, NOW_MS + 1)])
    assert (list(ledger.orders.keys_of(ORDER)), ledger.join().key) == ([first], second)


def test_a_full_table_refuses_only_new_bursts(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bursts, "BURSTS_MAX", 1)
    tasks = [new_task("reindex", [], debounce_key=name) for name in "aba"]
    submits = [Debounced(task, encode_new_task(task, {}, NOW_MS, 0, with_tenant=True)) for task in tasks]

    def perform(step: Command | Write) -> Any:
        return ledger.apply(step.fields) if isinstance(step, Command) else [None] * len(step.records)

    answers = run_steps(store_debounced(submits, lambda: NOW_MS, lambda *_: False), perform)
    assert [(one.code, one.was_bound) for one in answers] == [("", False), ("resource-exhausted", False), ("", True)]


@pytest.mark.parametrize(("continued", "revision"), [("ab", 2), ("a", 3), ("b", 4)])
def test_a_repeated_submit_keeps_its_join_unless_an_earlier_submit_would_then_win(
    ledger: Ledger, continued: str, revision: int
) -> None:
    tasks = {name: replace(new_task("reindex", [name], debounce_key="k"), key=ord(name)) for name in "ab"}
    submits = [Debounced(task, encode_new_task(task, {}, NOW_MS, 0, with_tenant=True)) for task in tasks.values()]
    writes: list[Write] = []

    def perform(step: Command | Write) -> Any:
        if isinstance(step, Command):
            return ledger.apply(step.fields)
        writes.append(step)
        return [STILL_WRITING if len(writes) == 1 else None]

    assert all(one.is_writing for one in run_steps(store_debounced(submits, lambda: NOW_MS, lambda *_: False), perform))
    joins = {key: joined for key, joined in writes[0].covered[0] if chr(key) in continued}
    submits = [submit._replace(earlier=joins.get(submit.task.key)) for submit in submits]
    assert not any(one.error for one in run_steps(store_debounced(submits, lambda: NOW_MS, lambda *_: False), perform))
    submit_key, last = writes[1].covered[0][-1]
    assert (chr(submit_key), last.revision) == ("b", revision)


def test_a_snapshot_restores_the_table(ledger: Ledger) -> None:
    assert ledger.table.is_unused
    key = ledger.submit(submit_key=7)
    ledger.apply(age())
    restored = Ledger()
    restored.table.load(list(ledger.table.freeze()), ledger.table.version)
    assert not restored.table.is_unused
    assert (restored.join(submit_key=7), restored.join()[:2]) == (Joined(key), (key, 2))


@pytest.mark.parametrize(
    "command", [join([(0, 0, 0)], 1), join([(1, 0, 0)], -1), close([(1, 0, 1)]), [bursts.OPCODE, "confirm", [[1]]]]
)
def test_a_malformed_command_is_refused(ledger: Ledger, command: list[Any]) -> None:
    with pytest.raises(CommandRefused):
        ledger.apply(command)
    assert ledger.table.is_unused
