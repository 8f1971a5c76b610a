"""Debouncing in an in-memory cluster, with the ledger table and the submit steps of a node (`ordering/bursts.py`)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.cluster.node.ordering.bursts import BurstTable, close, forget
from quorate.cluster.node.submitting.debounced_store import Command, Debounced, Write, run_steps, store_debounced
from quorate.cluster.values.formats.delayed_record import Delayed
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.cluster.values.task import NewTask, Submitted
from quorate.consensus import SingleLedger


class MemoryBursts:
    """Not thread-safe. `table` must be a table of `ledger`."""

    def __init__(self, ledger: SingleLedger, table: BurstTable, now_ms: Callable[[], int]) -> None:
        self._ledger = ledger
        self._table = table
        self._now_ms = now_ms

    def submit(self, task: NewTask, envelope: bytes, store: Callable[[int, Delayed], None]) -> Submitted:
        """Submit a validated task. `store` receives the key and the new record of the task that covers it."""

        def perform(step: Command | Write) -> Any:
            if isinstance(step, Command):
                return self._apply(step.fields)
            [(key, record)] = step.records
            store(key, record)
            return [None]

        # There are no purges here, and the cancellation of a task that has not started takes effect immediately.
        [answer] = run_steps(store_debounced([Debounced(task, envelope)], self._now_ms, lambda *_: False), perform)
        return answer

    def start(self, key: int, value: bytes) -> None:
        """Close the burst of a task that is about to run, if it has one."""
        if self._table.get(key) is not None:
            envelope = decode_envelope(value)
            self._apply(close([(envelope.order, key, envelope.revision)], is_forced=True))

    def finish(self, key: int) -> None:
        if self._table.get(key) is not None:
            self._apply(forget([key], self._now_ms()))

    def _apply(self, command: list[Any]) -> Any:
        return self._ledger.command(command, now_ms=self._now_ms())
