"""Counts a node's waiting tasks by the reason for their wait, for the node's status."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Hashable, Iterable, Iterator

from quorate.cluster.node.dispatch.holds.all_holds import Holds
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import NodeState
from quorate.cluster.values.log.queues import UNREADABLE, IndexSummary, QueueId
from quorate.cluster.values.log.reasons import Cause, Reason, Waiting

EARLIER_TASKS = Reason(Cause.ORDER, "waiting for earlier tasks with the same order key or debounce key")
DEPENDENCIES = Reason(Cause.AFTER, "waiting for the tasks that they were submitted to run after")


class ReasonCounts:
    """Only reads `index`.

    Attributes:
        held_everywhere: How many tasks in the index no node may start, by handler and kind, as of the last `count`.
    """

    def __init__(self, index: Index, holds: Holds, node: NodeState) -> None:
        self._index = index
        self._holds = holds
        self._node = node
        self.held_everywhere: Counter[tuple[str, str]] = Counter()

    def count(
        self, summary: IndexSummary, claimed: Counter[QueueId], other_queues: Iterable[QueueId]
    ) -> Generator[int, None, list[Waiting]]:
        """Ask the holds about every queue. This is a part of the `Review`.

        A reason that applies only on this node is reported with 0 tasks, because any other node may start them.

        Args:
            summary: The counts of the index.
            claimed: The number of tasks in flight that wait for a permit, by queue.
            other_queues: The queues whose tasks this node could start besides those in its index.
        """
        tasks_by_reason: Counter[tuple[str, Reason]] = Counter()
        for handler, reason, tasks in (*self._outside_their_queues(summary), *self._in_flight(claimed)):
            tasks_by_reason[handler, reason] += tasks
        # Local reasons are the same for all tenants, so one sample queue represents those that differ only in that.
        dispatched = (QueueId(each.handler, each.kind) for each in summary.counts if each.dispatched)
        samples = {_without_tenant(queue): queue for queue in (*dispatched, *other_queues)}
        held_everywhere: Counter[tuple[str, str]] = Counter()
        for queue, tasks in self._queues():
            if tasks and (shared := self._holds.shared_reason(queue)) is not None:
                tasks_by_reason[queue.handler, shared] += tasks
                held_everywhere[queue.handler, queue.kind] += tasks
            elif tasks:
                samples[_without_tenant(queue)] = queue
            yield 1
        for queue in samples.values():
            if (local := self._holds.local_reason(queue)) is not None:
                tasks_by_reason.setdefault((queue.handler, local), 0)
            yield 1
        self.held_everywhere = held_everywhere
        return [Waiting(handler, reason, tasks) for (handler, reason), tasks in tasks_by_reason.items()]

    def of_worker(self, claimed: Counter[QueueId], queues: Iterable[QueueId]) -> list[Waiting]:
        """Return why a worker's tasks in flight wait, and why it does not start those of these queues."""
        samples = {_without_tenant(queue): queue for queue in queues}.values()
        local = {Waiting(each.handler, reason): None for each in samples if (reason := self._holds.local_reason(each))}
        return [*self._in_flight(claimed), *local]

    def _queues(self) -> Iterator[tuple[QueueId, int]]:
        """Yield each queue of the index with its number of waiting tasks. Records that are not tasks count as 0."""
        overflows: Counter[QueueId] = Counter()
        for overflow in self._index.overflows:
            overflows[overflow.origin.queue] += overflow.waiting
        for queue in [*overflows, *(queue for group in self._index.queues.values() for queue in group)]:
            yield queue, 0 if queue == UNREADABLE else overflows[queue] or self._index.waiting_in(queue)

    def _outside_their_queues(self, summary: IndexSummary) -> Iterator[Waiting]:
        """Yield the tasks that wait for their predecessors or their dependencies."""
        for each in summary.counts:
            if each.ordered:
                pause = self._holds.pause_reason(QueueId(each.handler, each.kind))
                yield Waiting(each.handler, pause or EARLIER_TASKS, each.ordered)
        for subqueue in self._index.gated:
            if subqueue.blocked:
                queue = subqueue.origin.queue
                pause = self._holds.pause_reason(QueueId(queue.handler, queue.kind))
                yield Waiting(queue.handler, pause or DEPENDENCIES, subqueue.blocked)

    def _in_flight(self, claimed: Counter[QueueId]) -> Iterator[Waiting]:
        """Yield the tasks that were dispatched, and now wait for their check, their probation, a worker or a permit."""
        yield from self._node.waiting_in_flight()
        awaiting_workers = Counter(self._node.checked_queues())
        awaiting_workers.update({QueueId(*name): tasks for name, tasks in self._node.capacity().isolated().items()})
        for queue, tasks in awaiting_workers.items():
            if (reason := self._holds.worker_reason(queue)) is not None:
                yield Waiting(queue.handler, reason, tasks)
        for queue, tasks in claimed.items():
            if (reason := self._holds.permit_reason(queue)) is not None:
                yield Waiting(queue.handler, reason, tasks)


def _without_tenant(queue: QueueId) -> Hashable:
    return queue.handler, queue.kind, queue.call, queue.rejected_by
