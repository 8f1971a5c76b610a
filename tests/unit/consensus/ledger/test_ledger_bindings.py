"""Bindings: one key a unique value, until its time is over and its key was executed."""

from __future__ import annotations

import pytest

from quorate.consensus import operations
from quorate.consensus.ledger.commands import Opcode
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.packed.packed_map import SHARDS
from quorate.consensus.ledger.table import Context
from quorate.consensus.operations import BindAnswer, UnbindAnswer
from tests.ledger_driver import Driver


@pytest.fixture
def ledger() -> Driver:
    driver = Driver()
    driver.open("a")
    return driver


def bind(ledger: Driver, value: str, key: int, until_ms: int) -> tuple[int, bool]:
    answer = ledger.do(operations.bind(value, key, until_ms))
    return answer.key, answer.confirmed


def test_the_first_key_wins_and_is_confirmed_once_stored(ledger: Driver) -> None:
    assert ledger.do(operations.bind("order:42", 5, 100)) == BindAnswer(key=5, confirmed=False)
    assert bind(ledger, "order:42", 6, 100) == (5, False)
    assert ledger.do(operations.confirm("order:42", 6)) is False
    assert ledger.do(operations.confirm("order:43", 5)) is False
    assert ledger.do(operations.confirm("order:42", 5)) is True
    assert bind(ledger, "order:42", 6, 100) == (5, True)
    assert ledger.machine.bindings.get("order:42") == (5, 100, True)
    assert len(ledger.machine.bindings) == 1


def test_a_value_is_free_again_only_when_its_time_is_over_and_its_key_was_executed(ledger: Driver) -> None:
    bind(ledger, "v", 5, 100)
    ledger.time_ms = 200
    assert bind(ledger, "v", 6, 300) == (5, False)  # it waits, perhaps for days
    ledger.do(operations.execute([5]))
    ledger.time_ms = 99
    assert bind(ledger, "v", 6, 300) == (5, False)
    ledger.time_ms = 100
    assert bind(ledger, "v", 6, 300) == (6, False)
    assert ledger.do(operations.confirm("v", 5)) is False, "a late confirm of the former key"


def test_a_value_is_freed_before_its_time_once_its_key_was_executed(ledger: Driver) -> None:
    assert ledger.do(operations.unbind("v")) == UnbindAnswer(key=None, is_free=True)
    bind(ledger, "v", 5, 100)
    assert ledger.do(operations.unbind("v")) == UnbindAnswer(key=5, is_free=False)
    assert bind(ledger, "v", 6, 300) == (5, False), "its task has not ended"
    ledger.do(operations.execute([5], "cancelled"))
    assert ledger.do(operations.unbind("v")) == UnbindAnswer(key=5, is_free=True)
    assert bind(ledger, "v", 6, 300) == (6, False)
    assert ledger.do(operations.confirm("v", 5)) is False, "a late confirm of the former key"


def test_what_is_over_is_swept_by_later_binds(ledger: Driver) -> None:
    for number in range(50):
        bind(ledger, f"old:{number}", 5, 10)
    ledger.do(operations.execute([5]))
    machine = ledger.machine
    context = Context(
        proposer=1, time_ms=20, sessions=machine.sessions, blocks=machine.blocks, executed=machine.executed
    )
    for number in range(SHARDS):
        machine.bindings.apply([Opcode.BIND, f"new:{number % 7}", 6, 30], context)
    assert len(machine.bindings) == 7


def test_a_fingerprint_stays_with_its_binding_and_shuts_out_older_nodes(ledger: Driver) -> None:
    bind(ledger, "old", 5, 100)
    assert (ledger.machine.protocol_min, ledger.machine.bindings.snapshot_version) == (0, 1)
    assert ledger.do(operations.bind("old", 6, 100, 9)) == BindAnswer(key=5, confirmed=False)
    ledger.do(operations.bind("new", 6, 100, 2**64 - 1))
    ledger.do(operations.confirm("new", 6))
    copy = LedgerMachine()
    copy.load(ledger.machine.freeze())
    assert copy.protocol_min == ledger.machine.protocol_min == 7
    assert copy.bindings.get("new") == (6, 100, True)
    assert ledger.do(operations.bind("new", 7, 100, 9)) == BindAnswer(key=6, confirmed=True, fingerprint=2**64 - 1)
    assert ledger.do(operations.bind("new", 7, 100)) == BindAnswer(key=6, confirmed=True)
