"""Lists a node's holds, and asks them in turn."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterator, Sequence

from quorate.cluster.node.dispatch.holds.filling import Filling
from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.holds.limiting import Limiting
from quorate.cluster.node.dispatch.holds.parents import Parents
from quorate.cluster.node.dispatch.holds.pauses import Pauses
from quorate.cluster.node.dispatch.holds.tally import Tally, local_reason
from quorate.cluster.node.dispatch.holds.this_node import Availability, InFlight
from quorate.cluster.node.dispatch.holds.turns import EARLIER_TASKS, Turns
from quorate.cluster.node.dispatch.holds.workers import Workers
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState
from quorate.cluster.node.dispatch.loans.borrower import Borrower
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.values.log.queues import IndexSummary, QueueId
from quorate.cluster.values.log.reasons import Cause, Reason, Waiting

DEPENDENCIES = Reason(Cause.AFTER, "waiting for the tasks that they were submitted to run after")


class Holds:
    """All holds of a node.

    Attributes:
        gates: The holds that a task must pass at every step toward its start. The others decide when it is taken.
        shared: The holds that may apply on every node, and so also keep a queue from being offered.
    """

    def __init__(self, index: Index, borrower: Borrower, ordering: Ordering, ledger: Ledger, node: NodeState) -> None:
        self._index, self._borrower, self._node = index, borrower, node
        self.filling, self.limiting = Filling(index, borrower, node), Limiting(index, borrower, ledger, node)
        self.pauses = Pauses(index, node, self.limiting.has_tasks)
        self.turns = Turns(ordering, self.limiting.account, self.limiting.needs)
        self.in_flight, self.workers = InFlight(node), Workers(node)
        self.gates: tuple[Hold, ...] = self.pauses, Availability(node)
        self.shared = *self.gates, self.filling, self.limiting
        local = self.turns, Parents(index, self.limiting, node), self.in_flight, self.workers
        self._all = *self.shared, *local
        self.tally = Tally(index, self.shared, local)

    def may_run(self, queue: QueueId) -> bool:
        return not any(gate.reason(queue) for gate in self.gates)

    def may_dispatch(self, queue: QueueId) -> bool:
        for hold in self._all:  # noqa: SIM110 faster than any(), and called for every choice
            if hold.blocks(queue):
                return False
        return True

    def allow(self, queue: QueueId, count: int, now: float, wall_ms: int) -> int:
        for hold in self._all:
            count = count and hold.allow(queue, count, now, wall_ms)
        return count

    def explain(self, queue: QueueId, wall_ms: int) -> list[Reason]:
        """Return why this node would not start a task of the queue now. The task may be in any node's partition."""
        found = [reason for hold in self._all if (reason := hold.explain(queue, wall_ms)) is not None]
        local = [reason for reason in found if not reason.is_everywhere]
        return [reason for reason in found if reason.is_everywhere] + ([local_reason(local)] if local else [])

    def poll_times(self) -> list[float | None]:
        return [hold.next_poll_s for hold in self._all]

    def poll(self, now: float, wall_ms: int) -> None:
        for hold in self._all:
            hold.poll(now, wall_ms)

    def review(self, wall_ms: int) -> Iterator[int]:
        for hold in self._all:
            yield from hold.review(wall_ms)

    def reasons(self, summary: IndexSummary) -> Generator[int, None, Sequence[Waiting]]:
        """Collect the reasons for the node's status. This is a part of the `Review`."""
        # Besides the index, the node's own reasons apply to the tasks on offer and those queued in its executor.
        dispatched = (QueueId(each.handler, each.kind) for each in summary.counts if each.dispatched)
        others = [*dispatched, *map(QueueId, self.in_flight.tasks), *self._borrower.offered_queues()]
        return (yield from self.tally.count(self._outside_their_queues(summary), others))

    def _outside_their_queues(self, summary: IndexSummary) -> Iterator[Waiting]:
        for each in summary.counts:
            if each.ordered:
                reason = self.pauses.reason(QueueId(each.handler, each.kind)) or EARLIER_TASKS
                yield Waiting(each.handler, reason, each.ordered)
        for subqueue in list(self._index.gated):
            if tasks := subqueue.blocked:
                queue = subqueue.origin.queue
                yield Waiting(queue.handler, self.pauses.reason(QueueId(*queue[:2])) or DEPENDENCIES, tasks)
        yield from self._node.waiting_in_flight()
        awaiting_workers = Counter(self._node.checked_queues())
        awaiting_workers.update({QueueId(*name): tasks for name, tasks in self._node.capacity().isolated().items()})
        for queue, tasks in awaiting_workers.items():
            if (awaited := self.workers.reason(queue)) is not None:
                yield Waiting(queue.handler, awaited, tasks)
        for queue, tasks in Counter(record.origin.queue for record in self.limiting.claimed).items():
            if (awaited := self.limiting.reason(queue) or self.workers.reason(queue)) is not None:
                yield Waiting(queue.handler, awaited, tasks)
