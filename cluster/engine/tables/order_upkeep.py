"""The leader's cleanup of the order table in `task_order.py`.

It proposes to skip keys whose submit was never confirmed, and to remove the keys of finished tasks.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import Any

from quorate.cluster.engine.tables.key_list import AreExecuted, KeyList
from quorate.cluster.engine.tables.task_order import PAIRS_MAX, OrderTable, remove, skip

SKIP_AFTER_S = 30.0  # every repeated submit starts this time again
POLLS_PER_PASS = 60  # over a large table


class OrderUpkeep:
    """Create a new instance for each term as the leader, because submits cannot be repeated without a leader."""

    def __init__(self, table: OrderTable, are_executed: AreExecuted) -> None:
        self._table, self._are_executed = table, are_executed
        self._changes: deque[tuple[float, int]] = deque()  # the table's number of changes at recent polls
        self._unseen: Iterator[tuple[int, KeyList]] = iter(())

    def poll(self, now: float) -> list[list[Any]]:
        """Return the commands to propose. Call this about once a second."""
        table, commands, overdue = self._table, [], 0
        self._changes.append((now, table.number))
        while now - self._changes[0][0] >= SKIP_AFTER_S:
            overdue = self._changes.popleft()[1]
        if 0 < table.oldest_unconfirmed <= overdue:
            commands.append(skip(overdue))
        count = max(PAIRS_MAX, len(table) // POLLS_PER_PASS)
        firsts = [(order, abs(listed[0])) for order, listed in islice(self._unseen, count)]
        if len(firsts) < count:
            self._unseen = table.items()
        executed = self._are_executed([key for _, key in firsts])
        finished = [pair for pair, is_executed in zip(firsts, executed, strict=True) if is_executed]
        return commands + [remove(finished[at : at + PAIRS_MAX]) for at in range(0, len(finished), PAIRS_MAX)]
