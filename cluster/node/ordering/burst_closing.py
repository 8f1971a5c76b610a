"""Decides when a dispatcher asks the ledger to close the burst of a debounced task (`bursts.py`).

The dispatcher holds back the record of an open burst like any record that waits for its turn. The burst stays open, and
collects further submits, until the task's order has no unfinished task.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any

from quorate.cluster.node.ordering.bursts import ROWS_MAX, Revision, close

REPEAT_S = 0.5  # a command may be lost


class BurstClosing:
    """The held records of open bursts. `now` is a time on the monotonic clock."""

    def __init__(self) -> None:
        # By order, key and revision, when to propose next.
        self._waiting: dict[int, dict[tuple[int, int], float]] = {}
        self._copies: Counter[tuple[int, int]] = Counter()  # by key and revision, because Kafka may have duplicates

    def add(self, order: int, key: int, revision: int) -> None:
        self._waiting.setdefault(order, {}).setdefault((key, revision), 0.0)
        self._copies[key, revision] += 1

    def discard(self, order: int, key: int, revision: int) -> None:
        if (copies := self._copies.pop((key, revision), 0)) > 1:
            self._copies[key, revision] = copies - 1
        elif (waiting := self._waiting.get(order)) is not None:
            waiting.pop((key, revision), None)
            if not waiting:
                del self._waiting[order]

    def commands(self, idle_orders: Iterable[int], now: float) -> list[list[Any]]:
        """Return the commands that close the bursts of these orders, at the newest revision that is held here."""
        rows: list[Revision] = []
        for order in self._waiting.keys() & idle_orders:
            waiting = self._waiting[order]
            for key, revision in dict(sorted(waiting)).items():
                if waiting[key, revision] <= now:
                    waiting[key, revision] = now + REPEAT_S
                    rows.append((order, key, revision))
        return [close(rows[first : first + ROWS_MAX]) for first in range(0, len(rows), ROWS_MAX)]
