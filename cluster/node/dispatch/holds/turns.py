"""The hold for order keys and debounce keys. `../ordering.py` keeps the single tasks that wait for their turn.

This module keeps a debounced task's turn while the ledger closes its burst, which takes one round trip.

Such a task counts as taken, like one whose loan or permit has been requested. It keeps its worker slot and its part of
the limits, and it starts before the dispatcher chooses again. Otherwise the same slot would be offered to every other
queue meanwhile, and each would close a burst that could have gone on merging submits.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.instructions import Slots
from quorate.cluster.node.dispatch.loans.borrower import ASK_TIMEOUT_S
from quorate.cluster.node.dispatch.loans.loan_messages import Ask
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.permits.account import Account
from quorate.cluster.node.permits.needs import Need
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Cause, Reason
from quorate.cluster.values.log.records import RawRecords

EARLIER_TASKS = Reason(Cause.ORDER, "waiting for earlier tasks with the same order key or debounce key")
POSTPONED_S = ASK_TIMEOUT_S / 2  # then the borrower gets an empty loan


class Turns(Hold):
    """The turns on this node, and those of borrowers. `needs` returns the limits of a queue's tasks."""

    def __init__(self, ordering: Ordering, account: Account, needs: Callable[[QueueId], Sequence[Need]]) -> None:
        self._ordering, self._closing, self._account, self._needs = ordering, ordering.closing, account, needs
        self._asks: dict[tuple[str, Ask], float] = {}  # by borrower and request, the latest time to answer
        self._wall_ms = 0  # at the last `serve`

    def reason(self, queue: QueueId) -> None:
        """Return None, because a task waits for its turn outside its queue. Its reason is `EARLIER_TASKS`."""

    @property
    def next_poll_s(self) -> float | None:
        return self._ordering.next_poll_s

    def take(
        self, queue: QueueId, count: int, bytes_max: int, now: float, wall_ms: int
    ) -> tuple[RawRecords | None, int]:
        """Take tasks for this node like `Ordering.take`. Also return for how many more it began to close bursts."""
        closable, before = count, len(self._closing)
        for need in self._needs(queue) if queue.ordered and self._closing.count(queue.handler) else ():
            closable = min(closable, self._left_of(need, queue, wall_ms))
        records = self._ordering.take(queue, count, bytes_max, now, wall_ms, closable=closable)
        return records, len(self._closing) - before

    def blocks(self, queue: QueueId) -> bool:
        """Return whether the bursts that are being closed need all that is left of a limit that the tenants share."""
        if not (self._closing and self._closing.count(queue.handler)):
            return False
        return any(not need.tenant and self._left_of(need, queue, self._wall_ms) <= 0 for need in self._needs(queue))

    def serve(
        self, slots: Slots, may_run: Callable[[QueueId], bool], start: Callable[[QueueId, int], int], wall_ms: int
    ) -> None:
        """Reserve slots for the bursts that are being closed, and `start` the tasks of those that are closed."""
        self._wall_ms = wall_ms
        for queue, tasks in self._closing.by_queue.items():
            slots.reserve(queue.handler, queue.kind, tasks)
        for queue, tasks in self._ordering.closed():
            if (room := slots.room(queue.handler, queue.kind)) > 0 and may_run(queue):
                slots.reserve(queue.handler, queue.kind, start(queue, min(tasks, room)))

    def postpones(self, peer: str, ask: Ask, now: float) -> bool:
        """Keep a request that has found no task if bursts of its queue are being closed, and return whether it was."""
        if is_closing := ask.queue in self._closing.by_queue:
            self._asks.setdefault((peer, ask), now + POSTPONED_S)
        return is_closing

    def due_asks(self, now: float) -> list[tuple[str, Ask]]:
        """Remove and return the postponed requests that must be answered now, each with its borrower."""
        due = [each for each, at_s in self._asks.items() if now >= at_s or each[1].queue not in self._closing.by_queue]
        for each in due:
            del self._asks[each]
        return due

    def _left_of(self, need: Need, queue: QueueId, wall_ms: int) -> int:
        return self._account.free(need, wall_ms) - self._closing.count(queue.handler, need.tenant or None)
