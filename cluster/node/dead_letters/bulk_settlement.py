"""The state of a bulk retry or discard of dead tasks, which its cursor carries from one page to the next.

A cursor has the form "PARTITION:OFFSET@MS", followed by "@ORDER" for each order that is held back. Any node can
continue from it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from heapq import merge
from itertools import groupby
from typing import Self

from quorate.cluster.node.dead_letters.dead_search import FoundDead

HELD_ORDERS_MAX = 1000  # once this many orders are held back, all are
HELD_BACK = "an earlier dead task with an order key could not be retried: retry or discard that task first"


@dataclass(slots=True, kw_only=True)
class BulkSettlement:
    """One command in progress.

    Attributes:
        position: Where the search continues, or "" on the first page.
        started_ms: When the first page was requested.
        held_orders: The digests of the order keys that have a task which could not be retried. Their later tasks stay
            in the dead-letter queue, so that none overtakes it.
    """

    position: str
    started_ms: int
    held_orders: set[int] = field(default_factory=set)

    @classmethod
    def from_cursor(cls, cursor: str, now_ms: int) -> Self:
        position, *fields = cursor.split("@", HELD_ORDERS_MAX + 1)
        started_ms, *orders = [int(each) for each in fields if each.isdecimal() and len(each) < 20] or [now_ms]
        return cls(position=position, started_ms=started_ms, held_orders=set(orders))

    def cursor_at(self, position: str) -> str:
        """Return the cursor of the next page, or "" if `position` is "" because the search has ended."""
        return position and "@".join(map(str, (position, self.started_ms, *self.held_orders)))

    def hold_back_after(self, failed: FoundDead) -> None:
        if failed.order and len(self.held_orders) < HELD_ORDERS_MAX:
            self.held_orders.add(failed.order)

    def is_held_back(self, one: FoundDead) -> bool:
        return bool(one.order) and (one.order in self.held_orders or len(self.held_orders) >= HELD_ORDERS_MAX)


def in_order_of_death(found: Sequence[FoundDead]) -> list[FoundDead]:
    """Merge the partitions of a search by time, and keep the sequence within each.

    Release 0.3.0 spread the tasks of one order key over the partitions. The time is not used within a partition,
    because it comes from the clocks of different nodes.
    """
    partitions = [list(records) for _, records in groupby(found, key=lambda one: one.partition)]
    return list(merge(*partitions, key=lambda one: one.view.died_ms))
