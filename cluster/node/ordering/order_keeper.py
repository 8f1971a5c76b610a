"""On the leader, periodically cleans up the ledger's table of tasks with an order key.

`node/ordering/order_upkeep.py` decides which commands to propose.

Tasks that share an order key run one at a time, in the order that this table lists. `KeyService` is this node's access
to the ledger, the state that Raft replicates.
"""

from __future__ import annotations

import time

from quorate.cluster.node.ordering.order_upkeep import OrderUpkeep
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.consensus import KeyService


class OrderKeeper:
    """Drives `OrderUpkeep`, which starts afresh in each Raft term."""

    def __init__(self, ledger: KeyService, table: OrderTable) -> None:
        self._ledger, self._table = ledger, table
        self._term, self._upkeep = 0, OrderUpkeep(table, ledger.executed)

    def propose(self) -> None:
        """Propose the commands that are due. Call this about once a second; a lost command is proposed again."""
        if self._table.is_unused or not (raft := self._ledger.statistics()).is_leader:
            return
        if raft.term != self._term:
            self._term, self._upkeep = raft.term, OrderUpkeep(self._table, self._ledger.executed)
        for command in self._upkeep.poll(time.monotonic()):
            self._ledger.command_future(command)
