"""Blocks: fresh keys by moving one number, for commands and for tables of other packages."""

from __future__ import annotations

import pytest

from quorate.consensus import operations
from quorate.consensus.ledger.blocks import KEYS_END, RESERVE_KEYS_MAX
from quorate.consensus.ledger.commands import CommandRefused
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.transport.handshake import PROTOCOL_MAX
from tests.ledger_driver import Driver, Refusal


def test_blocks_follow_one_another_whoever_asks() -> None:
    ledger = Driver(keys=0)
    a, b = ledger.open("a"), ledger.open("b")
    assert ledger.do(operations.reserve(10), a) == range(1, 11)
    assert ledger.do(operations.reserve(RESERVE_KEYS_MAX), b) == range(11, 11 + RESERVE_KEYS_MAX)


def test_a_closed_session_draws_nothing() -> None:
    ledger = Driver(keys=0)
    session = ledger.open("a")
    ledger.close(session)
    with pytest.raises(Refusal, match=f"session {session} is closed"):
        ledger.do(operations.reserve(1), session)
    assert ledger.machine.blocks.next_key == 1


def test_keys_end_below_two_to_the_63() -> None:
    blocks = Driver(keys=0).machine.blocks
    blocks.next_key = KEYS_END - 5
    with pytest.raises(CommandRefused, match="all keys"):
        blocks.reserve(6)
    assert blocks.reserve(5) == KEYS_END - 5


def test_only_the_first_of_two_concurrent_skips_chooses_the_first_key() -> None:
    ledger = Driver(keys=0)
    session = ledger.open("a")
    assert ledger.machine.protocol_min == 0
    for first in (1 << 50, 1 << 51):
        ledger.do(operations.skip_keys(first, first, unless_above=64), session)
    assert ledger.do(operations.reserve(2), session) == range(1 << 50, (1 << 50) + 2)

    copy = LedgerMachine()
    copy.load(ledger.machine.freeze())
    assert (copy.skips.reserved(), copy.protocol_min) == (range(1 << 50, (1 << 50) + 2), PROTOCOL_MAX)


def test_a_skip_never_lowers_the_counter() -> None:
    ledger = Driver(keys=100)
    ledger.do(operations.skip_keys(1, 50, unless_above=1000), ledger.open("a"))
    assert ledger.machine.skips.reserved() == range(1, 101)
