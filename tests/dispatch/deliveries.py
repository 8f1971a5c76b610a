"""The invariants of `TaskLife` that can be checked after each of its events."""

from __future__ import annotations

from collections.abc import Container, Iterable

from quorate.cluster.node.lifecycle.events import Event, RecordsArrived, RunAdopted
from quorate.cluster.node.lifecycle.instructions import Complete, GiveBack, Instruction
from quorate.cluster.node.lifecycle.live_task import Record
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import ClaimKind
from quorate.consensus.ledger.claim import decide_claim
from quorate.consensus.ledger.machine import LedgerMachine
from tests.dispatch.invariants import Violation


class Deliveries:
    """Checks that a lifecycle core completes or gives back each delivered record exactly once.

    With a ledger, it also checks that a record is completed only when its key is executed or its attempt is stale.
    """

    def __init__(self, ledger: LedgerMachine | None = None) -> None:
        self._records: dict[tuple[RecordOrigin, int], Record] = {}  # records that the core holds
        self._ledger = ledger

    def check(self, event: Event, instructions: Iterable[Instruction], core: Container[int]) -> None:
        if isinstance(event, RecordsArrived):
            self._records |= {(record.origin, record.offset): record for record in event.records}
        elif isinstance(event, RunAdopted):
            self._records[event.record.origin, event.record.offset] = event.record
        for each in instructions:
            if isinstance(each, Complete | GiveBack):
                for offset in each.offsets:
                    if (record := self._records.pop((each.origin, offset), None)) is None:
                        raise Violation(f"settled twice: offset {offset}")
                    if isinstance(each, Complete) and not self._is_finished(record):
                        raise Violation(f"completed too early: key {record.task.key} at offset {offset}")
        if forgotten := [record.offset for record in self._records.values() if record.task.key not in core]:
            raise Violation(f"never settled: offsets {forgotten}")

    def _is_finished(self, record: Record) -> bool:
        if self._ledger is None or record.task.key in self._ledger.executed:
            return True
        claim = self._ledger.claims.get(record.task.key)
        return claim is not None and decide_claim(claim, record.failed_attempt, True) is ClaimKind.STALE
