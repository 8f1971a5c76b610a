"""On the leader, periodically cleans up the ledger's table of tasks with an order key.

`node/ordering/order_upkeep.py` decides which commands to propose.

Tasks that share an order key run one at a time, in the order that this table lists.
"""

from __future__ import annotations

import time

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.ordering.order_upkeep import BurstUpkeep, OrderUpkeep
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.consensus import KeyService


class OrderKeeper:
    """Drives `OrderUpkeep` and `BurstUpkeep`, which start afresh in each Raft term."""

    def __init__(self, ledger: KeyService, table: OrderTable) -> None:
        self._ledger = ledger
        self._table = table
        self._term = 0
        self._upkeep = OrderUpkeep(table, ledger.executed)
        self._burst_upkeep = BurstUpkeep(table.bursts, ledger.executed)

    def propose(self) -> None:
        """Propose the commands that are due. Call this about once a second; a lost command is proposed again."""
        is_unused = self._table.is_unused and self._table.bursts.is_unused
        if is_unused or not (raft := self._ledger.statistics()).is_leader:
            return
        if raft.term != self._term:
            self._term, self._upkeep = raft.term, OrderUpkeep(self._table, self._ledger.executed)
            self._burst_upkeep = BurstUpkeep(self._table.bursts, self._ledger.executed)
        now, wall_ms = time.monotonic(), wall_clock_ms()
        for command in (*self._upkeep.poll(now), *self._burst_upkeep.poll(now, wall_ms)):
            self._ledger.command_future(command)
