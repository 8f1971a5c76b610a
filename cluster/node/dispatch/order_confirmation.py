"""Confirms the ordered tasks that Kafka has stored although their submit did not finish.

A submit appends its task's key to an order, stores the record, and then confirms the key (`ordering/task_order.py`). If
the submit times out or its node dies in between, the leader eventually removes the key, and the task loses its
position. The owner of the record's partition prevents that: having read the record proves that it is stored.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache

from pyroaring import BitMap64

from quorate.cluster.node.dispatch.instructions import Ledger, Propose
from quorate.cluster.node.ordering.order_upkeep import SKIP_AFTER_S
from quorate.cluster.node.ordering.task_order import PAIRS_MAX, OrderTable, Pair, confirm
from quorate.cluster.values.formats.envelope import keys_or_zeros
from quorate.cluster.values.formats.log_record import RecordGroup

CONFIRM_AFTER_S = 1.0  # the submit gets this long to confirm the key itself
REVIEW_S_PER_KEY = 2e-5  # what each unconfirmed key adds to the interval between two reviews


class OrderConfirmation:
    """The stored tasks that this node has seen, and whose keys may need a confirmation."""

    def __init__(self, ledger: Ledger, table: OrderTable) -> None:
        self._ledger = ledger
        self._table = table
        # Scanned keys are remembered for as long as the table keeps an unconfirmed key, because this replica may
        # receive the append after the record. The two sets cover the current period of that length and the previous.
        self._scanned = BitMap64()
        self._scanned_before = BitMap64()
        self._noticed_s: dict[Pair, float] = {}  # when each stored task was first found to be unconfirmed
        self._period_ends_s = self._next_review_s = 0.0

    def scanned(self, groups: Iterable[RecordGroup]) -> None:
        """Note the records that a scan has found. Their tasks may be paused or wait behind a long backlog."""
        for group in groups:
            if group.queue.ordered:
                self._scanned.update(keys_or_zeros(group.keys))

    def notice(self, pair: Pair, now: float) -> None:
        """Note a stored task whose key is unconfirmed, or is not listed in its order at all."""
        self._noticed_s.setdefault(pair, now)

    def poll(self, now: float) -> list[Propose]:
        """Return the command that confirms the overdue keys, if a review is due."""
        if now < self._next_review_s:
            return []
        if now >= self._period_ends_s:
            self._scanned, self._scanned_before, self._period_ends_s = BitMap64(), self._scanned, now + SKIP_AFTER_S
        if self._scanned or self._scanned_before:
            for order, key in self._table.unconfirmed():
                if key in self._scanned or key in self._scanned_before:
                    self.notice((order, key), now)
        self._forget_settled()
        self._next_review_s = now + CONFIRM_AFTER_S + REVIEW_S_PER_KEY * len(self._noticed_s)
        overdue = [pair for pair, since_s in self._noticed_s.items() if now - since_s >= CONFIRM_AFTER_S]
        return [Propose(confirm(overdue[:PAIRS_MAX]))] if overdue else []

    def _forget_settled(self) -> None:
        """Forget the keys that are now confirmed or executed."""
        if not self._noticed_s:
            return
        keys_of = cache(self._table.keys_of)  # unconfirmed keys are stored negated, so `in` does not find them
        executed = self._ledger.executed([key for _, key in self._noticed_s])
        self._noticed_s = {
            (order, key): since_s
            for ((order, key), since_s), is_executed in zip(self._noticed_s.items(), executed, strict=True)
            if not is_executed and key not in keys_of(order)
        }
