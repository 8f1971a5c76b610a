"""Keeps the counts in an owner's offers accurate for batch handlers.

A borrower asks for a batch when the offered counts add up to a full one (`holds/filling.py`). If a count is too low, a
full batch waits. If it is too high, a smaller batch starts, and the other tasks wait for `wait_s`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import NodeState
from quorate.cluster.values.formats.envelope import keys_or_zeros
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.timings import GATHER_GAP_S

EXAMINED_BATCHES_MAX = 4  # a longer queue is counted without looking at its keys


class OfferedBatches:
    """Counts the tasks to offer, and notices when a batch is full. `lent_among` is `OutgoingLoans.lent_among`."""

    def __init__(self, index: Index, node: NodeState, lent_among: Callable[[Sequence[int]], set[int]]) -> None:
        self._index = index
        self._node = node
        self._lent_among = lent_among
        self._filling: set[tuple[str, str]] = set()  # the handlers and kinds with less than a full batch on offer

    @property
    def are_filling(self) -> bool:
        return bool(self._filling)

    def count(self, queue: QueueId) -> int:
        """Return the number of tasks to offer in a queue. It is 0 only if no task is waiting.

        A retry can be read from Kafka before the loan of the failed attempt is settled. It cannot be lent until then,
        and so does not count toward a batch.
        """
        tasks = self._index.waiting_in(queue)
        if not 1 < tasks <= EXAMINED_BATCHES_MAX * self._size(queue.handler):
            return tasks
        keys = [key for subqueue in self._index.subqueues_of(queue) for key in subqueue.cached_keys()]
        return max(1, tasks - len(self._lent_among(keys_or_zeros(keys))))

    def update(self, counts: Mapping[QueueId, int]) -> bool:
        """Note the counts of all queues on offer. Return whether a batch has become full, so that they must be sent.

        Smaller changes wait for the next repeat, because an offer that nobody takes is tried on every worker.
        """
        totals: Counter[tuple[str, str]] = Counter()
        for queue, tasks in counts.items():
            totals[queue.handler, queue.kind] += tasks
        was_filling = self._filling
        self._filling = {name for name, tasks in totals.items() if tasks < self._size(name[0])}
        return any(name in totals for name in was_filling - self._filling)

    def note_loan(self, queue: QueueId, remaining: int) -> None:
        """Note the count that a loan reports for its queue."""
        name = queue.handler, queue.kind
        in_other_queues = self._index.waiting[name] - self._index.waiting_in(queue)
        if remaining + in_other_queues < self._size(queue.handler):
            self._filling.add(name)

    def _size(self, handler: str) -> int:
        """Return the size of the batch that borrowers wait for, or 0 if they do not wait."""
        declared = self._node.borrowers_batch(handler)
        return declared.size if declared is not None and declared.wait_s > GATHER_GAP_S else 0
