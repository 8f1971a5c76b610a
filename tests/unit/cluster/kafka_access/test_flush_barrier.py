"""FlushBarrier: few, and each covers only what was completed before it began."""

from __future__ import annotations

from concurrent.futures import Future

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.consensus import NoQuorum


class Ledger:
    """Its flushes end when the test says so."""

    def __init__(self) -> None:
        self.begun: list[Future[None]] = []

    def flush(self) -> Future[None]:
        self.begun.append(Future())
        return self.begun[-1]


def test_what_was_completed_while_a_flush_was_under_way_waits_for_the_next() -> None:
    ledger = Ledger()
    flushes = FlushBarrier(ledger.flush)
    first = flushes.ticket()
    second, third = flushes.ticket(), flushes.ticket()
    assert second == third != first
    assert len(ledger.begun) == 1
    ledger.begun[0].set_result(None)
    assert flushes.is_over(first)
    assert not flushes.is_over(second)
    assert len(ledger.begun) == 2
    assert not flushes.is_over(third)
    assert len(ledger.begun) == 2
    ledger.begun[1].set_result(None)
    assert flushes.is_over(second)
    assert flushes.is_over(third)
    assert len(ledger.begun) == 2


def test_a_flush_that_failed_is_no_flush_and_is_begun_anew() -> None:
    ledger = Ledger()
    flushes = FlushBarrier(ledger.flush)
    ticket = flushes.ticket()
    ledger.begun[0].set_exception(NoQuorum("nobody"))
    assert not flushes.is_over(ticket)
    ledger.begun[1].set_result(None)
    assert flushes.is_over(ticket)


def test_a_flush_that_ends_at_once_is_over_at_once() -> None:
    def flush() -> Future[None]:
        done: Future[None] = Future()
        done.set_result(None)
        return done

    flushes = FlushBarrier(flush)
    assert flushes.is_over(flushes.ticket())
