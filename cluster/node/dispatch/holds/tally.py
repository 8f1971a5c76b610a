"""Collects the holds' reasons for all of a node's queues, for its status."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterable, Iterator, Sequence

from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.values.log.queues import UNREADABLE, QueueId
from quorate.cluster.values.log.reasons import Reach, Reason, Waiting


class Tally:
    """Counts the waiting tasks by reason.

    A reason of `shared` may hold on every node. Those of `local` hold only here, and are the same for all tenants.

    Attributes:
        held: How many tasks in the index no node may start, by handler and kind, as of the last `count`.
    """

    def __init__(self, index: Index, shared: Sequence[Hold], local: Sequence[Hold]) -> None:
        self._index, self._shared, self._local = index, shared, local
        self.held: Counter[tuple[str, str]] = Counter()

    def count(self, counted: Iterable[Waiting], others: Iterable[QueueId]) -> Generator[int, None, list[Waiting]]:
        """Ask the holds about every queue. This is a part of the `Review`.

        Args:
            counted: The single tasks that wait outside their queues.
            others: The queues whose tasks this node could start besides those in its index.
        """
        index, tasks_by_reason, held = self._index, Counter[tuple[str, Reason]](), Counter[tuple[str, str]]()
        for handler, reason, tasks in counted:
            tasks_by_reason[handler, reason] += tasks
        samples = {_without_tenant(queue): queue for queue in others}
        overflows = Counter[QueueId]()
        for overflow in index.overflows:
            overflows[overflow.origin.queue] += overflow.waiting
        for queue in [*overflows, *(queue for group in index.queues.values() for queue in group)]:
            if queue != UNREADABLE and (tasks := overflows[queue] or index.waiting_in(queue)):
                if found := next((each for each in _reasons(self._shared, queue) if each.is_everywhere), None):
                    tasks_by_reason[queue.handler, found] += tasks
                    held[queue.handler, queue.kind] += tasks
                else:
                    samples[_without_tenant(queue)] = queue
            yield 1
        for queue in samples.values():
            reasons = [each for each in _reasons((*self._shared, *self._local), queue) if not each.is_everywhere]
            if reasons:
                tasks_by_reason[queue.handler, local_reason(reasons)] += 0
            yield 1
        self.held = held
        return [Waiting(handler, reason, tasks) for (handler, reason), tasks in tasks_by_reason.items()]


def local_reason(reasons: Sequence[Reason]) -> Reason:
    """Return the most important of one node's reasons. If the node cannot run the tasks at all, that comes first."""
    return next((each for each in reasons if each.cause.reach is Reach.ABSENT), None) or min(
        reasons, key=lambda each: each.cause.value
    )


def _reasons(holds: Sequence[Hold], queue: QueueId) -> Iterator[Reason]:
    return (reason for hold in holds if (reason := hold.reason(queue)) is not None)


def _without_tenant(queue: QueueId) -> object:
    return queue.handler, queue.kind, queue.call
