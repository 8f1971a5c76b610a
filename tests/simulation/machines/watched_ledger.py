"""The real ledger, instrumented to report every applied entry to the checkers."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from quorate.consensus.ledger.machine import Applied, LedgerMachine
from tests.simulation.machines.tally import Tally

if TYPE_CHECKING:
    from tests.simulation.machines.node import SimNode


class WatchedLedger(LedgerMachine):
    def __init__(self, node: SimNode) -> None:
        self.tally = Tally()
        super().__init__((self.tally,))
        self._node = node

    def apply(self, entry: bytes, term: int) -> Applied:
        applied = super().apply(entry, term)
        if self._node.is_checked:
            self._node.cluster.checkers.applied(self._node, entry, term, applied)
        return applied

    def load(self, sections: Iterable[tuple[str, bytes]]) -> None:
        super().load(sections)
        self._node.snapshot_received()
