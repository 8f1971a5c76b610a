"""The periodic work on the index (`index.py`): commits, handovers, and the summary for other threads and nodes.

The *index* is a node's in-memory record of the unfinished tasks in the Kafka partitions that it owns. It has one
*subqueue* for each queue in each partition. An unfinished task is in one of three states:

- *Waiting*: it has not been dispatched yet.
- *Dispatched*: it is in flight on this node, or `Lender` has lent it to another node to run.
- *Held*: it is set aside, for example because it is running elsewhere. This includes tasks that are *in doubt*, for
  which an operator must decide whether they took effect.

An *assignment* is one numbered period in which this node owns a partition. It ends gracefully with a *handover* to the
next owner. That owner relies on the *ledger*, the state that Raft replicates, to learn which tasks it must not start.
The handover therefore waits until the ledger records each dispatched task as claimed by a node or as finished.
"""

from __future__ import annotations

import math

from quorate.cluster.engine.dispatch.held import HELD_RECORD_BYTES, HeldRecords
from quorate.cluster.engine.dispatch.index import Index
from quorate.cluster.engine.dispatch.instructions import Ledger, NodeState
from quorate.cluster.engine.dispatch.lender import Lender, unrecorded
from quorate.cluster.engine.dispatch.ordering import Ordering
from quorate.cluster.engine.load.backlog_counts import add_counts
from quorate.cluster.values.log.legacy_topics import is_legacy
from quorate.cluster.values.log.log_events import Progress
from quorate.cluster.values.log.queues import UNREADABLE, IndexSummary, QueueCount
from quorate.cluster.values.log.records import Source

COMMIT_EVERY_S = 0.2


class Upkeep:
    """Reports the progress of the owned partitions. `leaving` has the assignments that are being handed over."""

    def __init__(
        self, index: Index, held: HeldRecords, ordering: Ordering, lender: Lender, ledger: Ledger, node: NodeState
    ) -> None:
        self._index, self._held, self._lender, self._ledger, self._node = index, held, lender, ledger, node
        self._ordering = ordering
        self.leaving: set[int] = set()
        self._next_commit_s = 0.0

    def progress(self, now: float) -> list[Progress]:
        """Return what to commit now, including the last commit of each partition that is ready to be handed over."""
        partitions, found = self._index.partitions, []
        for assignment in list(filter(self._may_hand_over, self.leaving)):
            self.leaving.remove(assignment)
            found.append(partitions[assignment].progress(now, is_last=True))
        if now >= self._next_commit_s:
            self._next_commit_s = now + COMMIT_EVERY_S
            found += (each.progress(now) for each in partitions.values() if not each.is_leaving)
        return [progress for progress in found if progress is not None]

    def summary(self) -> IndexSummary:
        """Count the unfinished tasks by handler and kind, and estimate the memory that they take."""
        counts: dict[tuple[str, str], QueueCount] = {}
        in_doubt = self._held.in_doubt()
        for subqueue in self._index.subqueues():
            origin = subqueue.origin  # identifies the queue and the partition
            queue, waiting, held = origin.queue, subqueue.waiting, self._held.counts.get(origin, 0)
            if queue != UNREADABLE:  # that queue has the records that are not tasks
                # Tasks that wait behind another with their order key are outside the subqueue, but count as waiting.
                ordered, since_ms = self._ordering.waiting_in(origin)
                # `since_ms` is when the oldest waiting task of either group was stored, or 0 if no task waits.
                if waiting:
                    since_ms = min(since_ms, subqueue.since_ms) if since_ms else subqueue.since_ms
                waiting += ordered
                unfinished = len(subqueue.open)
                dispatched = max(0, unfinished - waiting - held)
                count = QueueCount(
                    queue.handler,
                    queue.kind,
                    queue.lane,
                    waiting=waiting,
                    dispatched=dispatched,
                    held=held,
                    queues=1,
                    since_ms=since_ms,
                    in_doubt=in_doubt.get(origin, 0),
                    ordered=ordered,
                )
                handler_kind = queue.handler, queue.kind
                counts[handler_kind] = _sum(counts[handler_kind], count) if handler_kind in counts else count
        partitions = self._index.partitions.values()
        return IndexSummary(
            counts=list(counts.values()),
            # The partitions of the task topic that have been read to their end once.
            partitions=[one.id.number for one in partitions if not is_legacy(one.id.topic) and one.position >= one.end],
            index_bytes=self._index.size_bytes() + HELD_RECORD_BYTES * len(self._held),
            cached_bytes=self._index.cached_bytes + self._ordering.cached_bytes,
        )

    def _may_hand_over(self, assignment: int) -> bool:
        """Return whether the ledger records every dispatched task of this assignment as claimed or finished."""
        keys_in_flight = self._node.keys_from((Source.INDEX, assignment))  # a key is a task's integer ID
        dispatched_keys = [*keys_in_flight, *self._lender.keys_from(assignment)]
        if not dispatched_keys:
            return True
        missing_from_ledger = unrecorded(self._ledger, dispatched_keys)
        return not missing_from_ledger


def _sum(first: QueueCount, second: QueueCount) -> QueueCount:
    """Add two counts, keeping the lane (cost class) of the one whose oldest task has waited longer."""
    is_second_older = 0 < second.since_ms < (first.since_ms or math.inf)
    return add_counts(second, first) if is_second_older else add_counts(first, second)
