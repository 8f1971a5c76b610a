"""The leader's cleanup of the order table in `task_order.py`.

For each order key, that table lists the tasks' keys as an *order*. A submit appends its key, stores the task in Kafka,
and then *confirms* the key.

The cleanup proposes to skip keys whose submit was never confirmed, and to remove the keys of finished tasks. It also
cleans up the table of debounced tasks (`bursts.py`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import Any

from quorate.cluster.node.ordering.bursts import ROWS_MAX, Burst, BurstTable, age, forget
from quorate.cluster.node.ordering.key_list import AreExecuted, KeyList
from quorate.cluster.node.ordering.task_order import PAIRS_MAX, OrderTable, remove, skip

SKIP_AFTER_S = 30.0  # every repeated submit starts this time again
GENERATION_S = 300.0  # a repeated debounced submit is recognized for at least this long
POLLS_PER_PASS = 60  # a large table is examined in this many parts, one per poll


class OrderCursor:
    """Passes over the table again and again, one part at a time."""

    def __init__(self, table: OrderTable) -> None:
        self._table = table
        self._unseen: Iterator[tuple[int, KeyList]] = iter(())  # the orders that this pass has not returned yet

    def next_orders(self) -> list[tuple[int, KeyList]]:
        count = max(PAIRS_MAX, len(self._table) // POLLS_PER_PASS)
        orders = list(islice(self._unseen, count))
        if len(orders) < count:
            self._unseen = self._table.items()
        return orders

    def next_blocking_keys(self, are_executed: AreExecuted) -> list[int]:
        """Return the first unfinished key of each of the next orders, if another key or an open burst follows it."""
        blocking = []
        for order, keys in self.next_orders():
            followed = len(keys) if self._table.bursts.has_open(order) else len(keys) - 1
            if followed and (at := keys.first_unfinished(are_executed)) < followed:
                blocking.append(abs(keys[at]))
        return blocking


class OrderUpkeep:
    """Finds the commands that clean up the table.

    Create a new instance for each term as the leader. Submits cannot be repeated without a leader, so the wait for a
    confirmation must start again.
    """

    def __init__(self, table: OrderTable, are_executed: AreExecuted) -> None:
        self._table = table
        self._are_executed = are_executed
        self._changes: deque[tuple[float, int]] = deque()  # the table's number of changes at recent polls
        self._cursor = OrderCursor(table)

    def poll(self, now: float) -> list[list[Any]]:
        """Return the commands to propose. Call this about once a second."""
        table, commands, overdue = self._table, [], 0
        self._changes.append((now, table.number))
        # Find the newest change that is at least `SKIP_AFTER_S` old. Keys that are unconfirmed since then are skipped.
        while now - self._changes[0][0] >= SKIP_AFTER_S:
            overdue = self._changes.popleft()[1]
        if 0 < table.oldest_unconfirmed <= overdue:
            commands.append(skip(overdue))
        # Examine the first key of the next orders, and remove it if its task has finished. Unconfirmed keys are
        # negative.
        firsts = [(order, abs(listed[0])) for order, listed in self._cursor.next_orders()]
        executed = self._are_executed([key for _, key in firsts])
        finished = [pair for pair, is_executed in zip(firsts, executed, strict=True) if is_executed]
        return commands + [remove(finished[at : at + PAIRS_MAX]) for at in range(0, len(finished), PAIRS_MAX)]


class BurstUpkeep:
    """Finds the commands that free finished and abandoned bursts, and old submit keys."""

    def __init__(self, table: BurstTable, are_executed: AreExecuted) -> None:
        self._table = table
        self._are_executed = are_executed
        self._unseen: Iterator[tuple[int, Burst]] = iter(())
        self._part_size = 0
        self._aged_s: float | None = None

    def poll(self, now: float, wall_ms: int) -> list[list[Any]]:
        """Return the commands to propose. Call this about once a second."""
        table, commands = self._table, []
        if self._aged_s is None or not table.submit_keys:
            self._aged_s = now
        elif now - self._aged_s >= GENERATION_S:
            self._aged_s = now
            commands.append(age())
        bursts = list(islice(self._unseen, self._part_size))
        if len(bursts) < self._part_size or not bursts:
            self._unseen, self._part_size = table.items(), max(2 * ROWS_MAX, len(table) // POLLS_PER_PASS)
        executed = self._are_executed([key for key, _ in bursts])
        over = [
            key for (key, one), is_done in zip(bursts, executed, strict=True) if is_done or one.is_abandoned(wall_ms)
        ]
        return commands + [forget(over[at : at + ROWS_MAX], wall_ms) for at in range(0, len(over), ROWS_MAX)]
