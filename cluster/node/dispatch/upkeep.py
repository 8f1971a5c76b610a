"""The periodic work on the index (`index.py`): commits, handovers, and the summary for other threads and nodes.

The index has one subqueue for each queue in each partition. An unfinished task is in one of three states:

- *Waiting*: it has not been dispatched yet.
- *Dispatched*: it is in flight on this node, or `Lender` has lent it to another node to run.
- *Held*: it is set aside, for example because it is running elsewhere. This includes tasks that are in doubt.

An assignment ends gracefully with a handover to the next owner. That owner relies on the ledger to learn which tasks it
must not start. The handover therefore waits until the ledger records each dispatched task as claimed by a node or as
finished.
"""

from __future__ import annotations

import math

from quorate.cluster.node.dispatch.held import HELD_RECORD_BYTES, HeldRecords
from quorate.cluster.node.dispatch.index import Index
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState
from quorate.cluster.node.dispatch.lender import Lender, unrecorded
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.load.backlog_counts import add_counts
from quorate.cluster.values.log.legacy_topics import is_legacy
from quorate.cluster.values.log.log_events import Progress
from quorate.cluster.values.log.queues import UNREADABLE, IndexSummary, QueueCount
from quorate.cluster.values.log.records import Source

COMMIT_EVERY_S = 0.2


class Upkeep:
    """Decides which offsets to commit and when a handover is ready, and summarizes the index.

    The caller adds an assignment to `leaving` to begin its handover.
    """

    def __init__(
        self, index: Index, held: HeldRecords, ordering: Ordering, lender: Lender, ledger: Ledger, node: NodeState
    ) -> None:
        self._index, self._held, self._lender, self._ledger, self._node = index, held, lender, ledger, node
        self._ordering = ordering
        self.leaving: set[int] = set()
        self._next_commit_s = 0.0

    def progress(self, now: float) -> list[Progress]:
        """Return the offset commits that are due, including the last one of each partition whose handover is ready."""
        partitions, found = self._index.partitions, []
        for assignment in list(filter(self._may_hand_over, self.leaving)):
            self.leaving.remove(assignment)
            found.append(partitions[assignment].progress(now, is_last=True))
        if now >= self._next_commit_s:
            self._next_commit_s = now + COMMIT_EVERY_S
            found += (each.progress(now) for each in partitions.values() if not each.is_leaving)
        return [progress for progress in found if progress is not None]

    def summary(self) -> IndexSummary:
        """Count the unfinished tasks by handler and kind, and estimate their memory."""
        counts: dict[tuple[str, str], QueueCount] = {}
        in_doubt = self._held.in_doubt()
        for subqueue in self._index.subqueues():
            origin = subqueue.origin  # identifies the queue and the partition
            queue = origin.queue
            if queue == UNREADABLE:  # that queue has the records that are not tasks
                continue
            # Tasks that must run in order wait for their predecessors in `Ordering`. The subqueue counts these blocked
            # tasks as unfinished, but not as waiting.
            blocked, oldest_ms = self._ordering.waiting_in(origin)  # the time is 0 if none is blocked
            ready = subqueue.waiting
            if ready:
                oldest_ms = min(oldest_ms, subqueue.since_ms) if oldest_ms else subqueue.since_ms
            waiting = ready + blocked
            held = self._held.counts.get(origin, 0)
            unfinished = len(subqueue.open) - subqueue.purged
            count = QueueCount(
                queue.handler,
                queue.kind,
                queue.lane,
                waiting=waiting,
                dispatched=max(0, unfinished - waiting - held),
                held=held,
                queues=1,
                since_ms=oldest_ms,
                in_doubt=in_doubt.get(origin, 0),
                ordered=blocked,
            )
            handler_kind = queue.handler, queue.kind
            counts[handler_kind] = _sum(counts[handler_kind], count) if handler_kind in counts else count
        read_to_end = [  # legacy topics, in which older versions stored tasks, are not reported
            partition.id.number
            for partition in self._index.partitions.values()
            if not is_legacy(partition.id.topic) and partition.position >= partition.end
        ]
        return IndexSummary(
            counts=list(counts.values()),
            partitions=read_to_end,
            index_bytes=self._index.size_bytes() + HELD_RECORD_BYTES * len(self._held),
            cached_bytes=self._index.cached_bytes + self._ordering.cached_bytes,
        )

    def _may_hand_over(self, assignment: int) -> bool:
        """Return whether the ledger records every dispatched task of this assignment as claimed or finished."""
        keys_in_flight = self._node.keys_from((Source.INDEX, assignment))
        dispatched_keys = [*keys_in_flight, *self._lender.keys_from(assignment)]
        if not dispatched_keys:
            return True
        missing_from_ledger = unrecorded(self._ledger, dispatched_keys)
        return not missing_from_ledger


def _sum(first: QueueCount, second: QueueCount) -> QueueCount:
    """Add two counts, keeping the lane of the one whose oldest task has waited longer."""
    is_second_older = 0 < second.since_ms < (first.since_ms or math.inf)
    # `add_counts` keeps the lane of its first argument.
    return add_counts(second, first) if is_second_older else add_counts(first, second)
