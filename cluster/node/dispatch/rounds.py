"""Fills one executor's free slots. One such pass is a *round*, and gives out the slots in this order:

1. Tasks that are on their way keep their slots. They wait for a loan, a permit, or the closing of their burst.
2. Debounced tasks whose bursts have been closed.
3. The task of each waiter whose limit has become available.
4. Claimed tasks that wait for their permits.
5. The queues that the `Dispatcher` chooses.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from quorate.cluster.node.dispatch.claimed_tasks import ClaimedTasks
from quorate.cluster.node.dispatch.dispatcher import DEFERRED, Dispatcher
from quorate.cluster.node.dispatch.holds.all_holds import Holds
from quorate.cluster.node.dispatch.holds.available_tasks import AvailableTasks
from quorate.cluster.node.dispatch.holds.closing_bursts import ClosingBursts
from quorate.cluster.node.dispatch.holds.limiting import Limiting
from quorate.cluster.node.dispatch.holds.this_node import InFlight
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import Slots
from quorate.cluster.node.dispatch.loans.borrower import Borrower
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.permitting import Permitting
from quorate.cluster.node.dispatch.shortlist import Shortlist
from quorate.cluster.values.log.queues import OVERFLOW, UNREADABLE, QueueId
from quorate.cluster.values.log.records import RawRecords

BATCH_BYTES = 4 << 20
UNREADABLE_BATCH = 500


class Rounds:
    """Takes tasks from the index or asks to borrow them, and passes them to `permitting`.

    `spread_woken` is `DispatchParts.spread_woken`.
    """

    def __init__(
        self,
        *,
        dispatcher: Dispatcher,
        index: Index,
        ordering: Ordering,
        claimed: ClaimedTasks,
        holds: Holds,
        limiting: Limiting,
        closing_bursts: ClosingBursts,
        in_flight: InFlight,
        available: AvailableTasks,
        shortlist: Shortlist,
        borrower: Borrower,
        permitting: Permitting,
        spread_woken: Callable[[], None],
    ) -> None:
        self._dispatcher = dispatcher
        self._index = index
        self._ordering = ordering
        self._claimed = claimed
        self._holds = holds
        self._limiting = limiting
        self._closing_bursts = closing_bursts
        self._in_flight = in_flight
        self._available = available
        self._shortlist = shortlist
        self._spread_woken = spread_woken
        self._borrower = borrower
        self._permitting = permitting
        self._now = 0.0  # the times of the current round
        self._wall_ms = 0
        self._has_untried = False  # whether a queue was woken since the last round

    @property
    def is_due(self) -> bool:
        """Whether a queue has been woken, so that a round should follow immediately."""
        return self._has_untried or self._available.has_woken

    def has_candidates(self) -> bool:
        """Return whether a round may find anything to do."""
        return bool(self._dispatcher or self.is_due or self._limiting.has_waiters or self._claimed)

    def wake(self, queues: Iterable[QueueId]) -> None:
        """Let queues that may have become able to start compete in the next round."""
        for queue in queues:
            if queue.tenant != OVERFLOW:
                self._dispatcher.wake(queue)
                self._claimed.wake(queue)
                self._has_untried = True

    def collect_woken(self) -> None:
        self._spread_woken()
        if self._available.has_woken:
            self.wake(self._available.take_woken())

    def add_claimed(self, record: RawRecords) -> None:
        """Let a claimed task request its permit in the next round."""
        self._claimed.add(record)
        self._has_untried = True

    def run(self, slots: Slots, bytes_max: int, now: float, wall_ms: int) -> None:
        """Deliver or ask to borrow tasks to fill the free slots, with bodies of about `bytes_max` bytes at most."""
        self._now = now
        self._wall_ms = wall_ms
        self._holds.follow(slots)
        self._in_flight.begin_round(bytes_max)
        self._borrower.reserve(slots)
        self._permitting.reserve(slots)
        self._closing_bursts.begin_round(slots, wall_ms)
        for queue, tasks in self._ordering.closed():
            if (room := slots.room(queue.handler, queue.kind)) > 0 and self._holds.may_run(queue):
                slots.reserve(queue.handler, queue.kind, self._take_local(queue, min(tasks, room)))
        if self._limiting.has_waiters:
            self._limiting.serve(partial(self._take_for_waiter, slots), now, wall_ms)
        self.collect_woken()  # the steps above may have woken queues
        self._has_untried = False
        if self._claimed:
            self._permitting.serve_claimed(slots, now, wall_ms)
        self._dispatcher.run(slots, self._holds.may_dispatch, self._take)
        self._permitting.start_reused(now)

    def take_unreadable(self) -> None:
        """Deliver the records that are not tasks, under the handler name "", to be dead-lettered. They need no slot."""
        has_unreadable = (UNREADABLE.handler, UNREADABLE.kind) in self._index.waiting
        if has_unreadable and self._in_flight.tasks_of(UNREADABLE.handler) < UNREADABLE_BATCH:
            self._take_local(UNREADABLE, UNREADABLE_BATCH)

    def _take_for_waiter(self, slots: Slots, queue: QueueId) -> bool | None:
        """Take the task for which a limit has become available. See `Limiting.serve`."""
        is_claimed = queue in self._claimed
        if slots.room(queue.handler, queue.kind) <= 0 or (self._in_flight.blocks(queue) and not is_claimed):
            return None
        if not self._holds.may_run(queue):
            return False
        now, wall_ms = self._now, self._wall_ms
        was_taken = self._permitting.request_claimed(queue, now, wall_ms) if is_claimed else self._take(queue, 1) > 0
        slots.reserve(queue.handler, queue.kind, int(was_taken))
        return was_taken

    def _take(self, queue: QueueId, count: int) -> int:
        """Start or ask to borrow up to `count` tasks of a queue. Return how many, 0 or `DEFERRED`."""
        was_waiting = self._limiting.has_waiter(queue, counts_proxies=False)
        count = self._holds.allow(queue, count, self._now, self._wall_ms)
        taken = count and self._take_or_borrow(queue, count)
        self._holds.took(queue, taken)
        return DEFERRED if not (taken or was_waiting) and self._limiting.has_waiter(queue) else taken

    def _take_or_borrow(self, queue: QueueId, count: int) -> int:
        taken = self._take_local(queue, count)
        if taken or self._index.waiting_in(queue):  # local tasks go first, even if their bodies are still being read
            return taken
        return self._borrower.ask(queue, count, self._now)

    def _take_local(self, queue: QueueId, count: int) -> int:
        """Start up to `count` tasks from this node's own partitions, or close their bursts, and return how many."""
        # A queue has a twin if only some of its tasks have an expiry time. Take from the twin with the older tasks.
        older_queue = self._index.oldest_variant(queue)
        bytes_max = max(1, min(BATCH_BYTES, self._in_flight.bytes_allowed(queue.handler)))
        closable = self._closing_bursts.closable(older_queue, count, self._wall_ms)
        closing_before = len(self._closing_bursts)
        records = self._ordering.take(older_queue, count, bytes_max, self._now, self._wall_ms, closable=closable)
        if records is None:
            return 0
        self._shortlist.served(queue)
        newly_closing = len(self._closing_bursts) - closing_before
        self._in_flight.took(queue.handler, sum(map(len, records.values)))
        started = newly_closing + self._permitting.start(records, self._now, self._wall_ms)
        if not started and self._index.waiting_in(queue):
            self._index.wake([queue])  # all were finished or parked; go on after the other queues have been served
        return started
