"""Decides which offsets to commit, including the last commit of a partition that is handed over.

An assignment ends gracefully with a handover to the next owner. That owner relies on the ledger to learn which tasks it
must not start. The handover therefore waits until the ledger records each dispatched task as claimed by a node or as
finished. It also waits for the scan to verify the early records, so that the last commit covers the finished ones.
"""

from __future__ import annotations

from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState
from quorate.cluster.node.dispatch.loans.outgoing_loans import OutgoingLoans, unrecorded
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.parked import ParkedRecords
from quorate.cluster.values.log.log_events import Progress
from quorate.cluster.values.log.records import Source

COMMIT_EVERY_S = 0.2
VERIFY_S = 3.0  # how long a handover waits for the scan
CHECKPOINTED_QUEUES_MAX = 2000  # after checkpoints of this many queues, the other partitions wait for the next commit


class Commits:
    """The time of the next periodic commit, and the assignments that are being handed over."""

    def __init__(
        self,
        index: Index,
        parked: ParkedRecords,
        ordering: Ordering,
        outgoing: OutgoingLoans,
        ledger: Ledger,
        node: NodeState,
    ) -> None:
        self._index = index
        self._parked = parked
        self._outgoing = outgoing
        self._ledger = ledger
        self._node = node
        self._ordering = ordering
        self._leaving: dict[int, float] = {}  # by assignment, when its handover began
        self._next_commit_s = 0.0

    @property
    def is_handing_over(self) -> bool:
        return bool(self._leaving)

    def begin_handover(self, assignment: int, now: float) -> bool:
        """Start no more tasks of an assignment. Return False if it has already ended."""
        if (partition := self._index.partitions.get(assignment)) is None:
            return False
        partition.is_leaving = True
        self._leaving.setdefault(assignment, now)
        return True

    def close(self, assignment: int) -> None:
        """Forget an assignment that has ended, with all of its records."""
        self._leaving.pop(assignment, None)
        self._index.close(assignment)
        self._parked.close(assignment)
        self._ordering.close(assignment)

    def progress(self, now: float) -> list[Progress]:
        """Return the offset commits that are due, including the last one of each partition whose handover is ready."""
        partitions, found = self._index.partitions, []
        for assignment in list(self._leaving):
            awaits_scan = partitions[assignment].early.awaits_scan and now < self._leaving[assignment] + VERIFY_S
            if not awaits_scan and self._may_hand_over(assignment):
                del self._leaving[assignment]
                found.append(partitions[assignment].progress(now, is_last=True))
        if now >= self._next_commit_s:
            self._next_commit_s = now + COMMIT_EVERY_S
            queues_left = CHECKPOINTED_QUEUES_MAX
            for partition in partitions.values():
                if queues_left > 0 and not partition.is_leaving:
                    found.append(progress := partition.progress(now))
                    queues_left -= len(progress.checkpoint.queues) if progress and progress.checkpoint else 0
        return [progress for progress in found if progress is not None]

    def _may_hand_over(self, assignment: int) -> bool:
        """Return whether the ledger records every dispatched task of this assignment as claimed or finished."""
        keys_in_flight = self._node.keys_from((Source.INDEX, assignment))
        dispatched_keys = [*keys_in_flight, *self._outgoing.keys_from(assignment)]
        if not dispatched_keys:
            return True
        missing_from_ledger = unrecorded(self._ledger, dispatched_keys)
        return not missing_from_ledger
