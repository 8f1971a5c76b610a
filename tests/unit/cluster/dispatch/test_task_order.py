"""Order keys without a cluster: the ledger's table, its upkeep, the client, the in-memory cluster and the outbox."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate import Refused, RetryLater, TaskState, handler, new_task, testing
from quorate.cluster.cli.submitting.task_file import BATCH_TASKS, TaskFile
from quorate.cluster.node.dispatch.instructions import Deliver, Propose
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.ordering import task_order
from quorate.cluster.node.ordering.key_list import KeyList
from quorate.cluster.node.ordering.order_upkeep import SKIP_AFTER_S, OrderUpkeep
from quorate.cluster.node.ordering.task_order import OrderTable, append, confirm, remove, skip
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import CommandRefused, Context, Outcome
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.packed.sharded_bitmap import from_keys
from quorate.outbox import Outbox
from tests.dispatch.one_node import OneNode, only

ran: list[str] = []


@handler(name="ordered_note")
def note(text: str, wait_first_s: float = 0.0) -> None:
    ran.append(text)
    if wait_first_s and ran.count(text) == 1:
        raise RetryLater(wait_first_s)


@pytest.fixture(autouse=True)
def _nothing_has_run() -> None:
    ran.clear()


class Ledger:
    def __init__(self) -> None:
        self.table, machine = OrderTable(), LedgerMachine()
        self.executed = machine.executed
        self._context = Context(
            proposer=1, time_ms=0, sessions=machine.sessions, blocks=machine.blocks, executed=machine.executed
        )
        self.upkeep = OrderUpkeep(self.table, lambda keys: [key in self.executed for key in keys])

    def apply(self, command: list[Any]) -> list[int]:
        return self.table.apply(command, self._context)

    def mark(self, *keys: int) -> None:
        self.executed.mark(from_keys(keys), Outcome.DONE)

    def look(self, now: float) -> None:
        for command in self.upkeep.poll(now):
            self.apply(command)


PAIRS = st.lists(st.tuples(st.integers(1, 3), st.integers(1, 12)), max_size=5)


@given(st.lists(st.tuples(st.sampled_from(["append", "confirm", "skip", "mark", "snapshot"]), PAIRS)))
def test_a_confirmed_key_never_gains_a_predecessor_and_stays_until_it_is_executed(steps: list[Any]) -> None:
    ledger, before = Ledger(), dict[tuple[int, int], set[int]]()
    for step, pairs in steps:
        if step == "mark" and pairs:
            ledger.mark(*(key for _, key in pairs))
        elif step == "snapshot":
            pieces, ledger.table = list(ledger.table.freeze()), OrderTable()
            ledger.table.load(pieces, 1)
            assert list(ledger.table.freeze()) == pieces
        elif step != "mark":
            ledger.apply(skip(ledger.table.number) if step == "skip" else getattr(task_order, step)(pairs))
        assert ledger.table.tasks == sum(len(listed) for _, listed in ledger.table.items())
        before |= {pair: set(range(13)) for pair in pairs if step == "confirm" and pair not in before}
        for (order, key), earlier in before.items():
            if key not in ledger.executed:
                listed = list(ledger.table.keys_of(order))
                assert len(set(map(abs, listed))) == len(listed)
                now = set(map(abs, listed[: listed.index(key)]))
                assert now <= earlier
                before[order, key] = now


def test_a_submit_keeps_its_position_while_it_is_repeated_and_is_skipped_afterwards() -> None:
    ledger = Ledger()
    ledger.apply(append([(7, 1), (7, 2)]))
    ledger.apply(confirm([(7, 2)]))
    for now in range(100):
        ledger.apply(append([(7, 1)]))
        ledger.look(now)
    ledger.look(98 + SKIP_AFTER_S)
    assert list(ledger.table.keys_of(7)) == [-1, 2]
    ledger.look(99 + SKIP_AFTER_S)
    assert list(ledger.table.keys_of(7)) == [2]
    ledger.apply(confirm([(7, 1)]))
    assert list(ledger.table.keys_of(7)) == [2, 1]


@pytest.mark.parametrize("replica_lag_s", [0.0, 10.0])
def test_the_owner_confirms_stored_keys_of_a_paused_handler_before_they_are_skipped(replica_lag_s: float) -> None:
    node = OneNode()
    node.state.rules = OperatorRules(paused={"step"})
    context = SimpleNamespace(executed=node.ledger.machine.executed)
    node.submit(QueueId("step", ordered=True), 2, order=7)
    node.run(replica_lag_s)
    node.state.orders.apply(append([(7, 1), (7, 2), (7, 3)]), context)  # Kafka has no record of key 3
    [first, *_] = only(Propose, node.run(3.0))
    node.state.orders.apply(first.command, context)
    assert list(node.state.orders.keys_of(7)) == [1, 2, -3]
    assert only(Propose, node.run(3.0)) == []


def test_a_waiting_task_starts_when_its_lost_predecessor_is_removed() -> None:
    node = OneNode()
    context = SimpleNamespace(executed=node.ledger.machine.executed)
    node.state.orders.apply(confirm([(7, 99), (7, 1)]), context)  # Kafka has no record of key 99
    node.submit(QueueId("step", ordered=True), order=7)
    assert not only(Deliver, node.dispatch(1) + node.run(3.0))
    node.state.orders.apply(remove([(7, 99)]), context)
    assert only(Deliver, node.run(1.0) + node.dispatch(1))


def test_finished_orders_leave_the_table() -> None:
    ledger, keys = Ledger(), range(1, 6001)
    for first in range(0, len(keys), 2000):
        ledger.apply(confirm((key, key) for key in keys[first : first + 2000]))
    ledger.mark(*keys[1:])
    for now in range(6):
        ledger.look(now)
    assert [(order, list(listed)) for order, listed in ledger.table.items()] == [(1, [1])]
    assert ledger.upkeep.poll(7) == []


def test_limits_refuse_new_keys_but_not_repeated_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_order, "TASKS_PER_ORDER_MAX", 2)
    monkeypatch.setattr(task_order, "TASKS_MAX", 3)
    ledger = Ledger()
    assert ledger.apply(append([(7, 1), (7, 2), (7, 3), (8, 4), (8, 5), (9, 6)])) == [3, 5, 6]
    assert ledger.apply(append([(7, 2)])) == []
    ledger.mark(2)
    assert ledger.apply(append([(7, 3)])) == []


@pytest.mark.parametrize("command", [[72], [72, "append", [[1]]], [72, "confirm", [[1, -1]]], remove([(0, 1)])])
def test_a_malformed_command_is_refused(command: list[Any]) -> None:
    ledger = Ledger()
    with pytest.raises(CommandRefused):
        ledger.apply(command)
    assert ledger.table.is_unused


def test_the_in_memory_cluster_keeps_the_order() -> None:
    client = testing.MemoryClient()
    account = client.options(order_key="account:7")
    first, second, third = account.submit(note, "a", 60), account.submit(note, "b"), account.submit(note, "c")
    client.submit(note, "unrelated")
    assert second.cancel()
    client.run_all()
    assert (ran, client.status(third.key).state) == (["a", "unrelated"], TaskState.WAITING)
    client.run(first.key)
    client.run_all()
    assert ran == ["a", "unrelated", "a", "c"]
    with pytest.raises(Refused, match="cannot be combined with a delay"):
        client.options(order_key="account:7", delay_s=1).submit(note, "late")


def test_no_task_overtakes_a_refused_task_of_the_same_call() -> None:
    calls = [("ordered_note", "a"), ("missing", "a"), ("ordered_note", "a"), ("ordered_note", "b")]
    answers = testing.MemoryClient().submit_tasks([new_task(name, ["x"], order_key=key) for name, key in calls])
    assert [answer.code for answer in answers] == ["", "unknown-handler", "unknown-handler", ""]


def test_a_refused_line_of_a_task_file_holds_back_its_order_key_in_later_batches_and_runs(tmp_path: Path) -> None:
    lines = [
        {"handler": "ordered_note", "args": [str(number)], "order_key": "a"} for number in range(2 * BATCH_TASKS + 2)
    ]
    lines[1]["handler"], lines[-1]["order_key"] = "missing", "b"
    (path := tmp_path / "tasks.json").write_text(json.dumps(lines))
    client = testing.MemoryClient()
    for batches in (2, 1):
        with TaskFile(path) as file:
            assert len(list(islice(file.submit_rest(client), batches))) == batches
    client.run_all()
    assert (ran, file.totals.refused_count) == (["0", str(len(lines) - 1)], len(lines) - 2)


def test_a_key_is_not_found_across_the_boundary_of_two_others() -> None:
    listed = KeyList()
    listed.extend([1, 5 << 56, 0x0101])
    assert (listed.find(0x010105), listed.find(0x0101), listed.find(1)) == (None, 2, 0)


def test_an_outbox_row_waits_for_a_refused_row_with_its_order_key(tmp_path: Path) -> None:
    client = testing.MemoryClient()
    outbox = Outbox(client)
    relay, account = outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db")), outbox.options(order_key="account:7")
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)
        account.submit(connection, "not_deployed")
        account.submit(connection, note, "a")
        connection.commit()
        relay.run_once()
        account.submit(connection, note, "b")
        outbox.options(order_key="account:8").submit(connection, note, "unrelated")
        connection.commit()
        relay.run_once()
        client.run_all()
        assert ran == ["unrelated"]
        outbox.discard(connection, [row.id for row in outbox.refused(connection)])
        connection.execute("UPDATE quorate_outbox SET try_ms = 0")
        connection.commit()
        relay.run_once()
        client.run_all()
        assert ran == ["unrelated", "a", "b"]
        with pytest.raises(Refused, match="cannot be combined with a delay"):
            outbox.options(order_key="account:7", delay_s=1).submit(connection, note, "late")
