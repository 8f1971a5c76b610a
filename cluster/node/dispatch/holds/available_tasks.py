"""The holds' view of the tasks that an executor could take: those in the index, and those that other nodes offer.

A hold can count these tasks and wake their queues, but cannot take, complete or move them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from quorate.cluster.node.dispatch.index.failed_calls import starts_with_failed_call
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.loans.incoming_loans import IncomingLoans
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin, Source


class QueueContents(NamedTuple):
    """The available tasks of one queue. The size and the time leave out those on offer.

    Attributes:
        tasks: Their number.
        size_bytes: Their estimated size.
        since_ms: When the oldest was stored, or None if all are on offer.
        has_failed_call: Whether the first task in some partition comes from a failed batch.
    """

    tasks: int
    size_bytes: float
    since_ms: int | None
    has_failed_call: bool


class AvailableTasks:
    def __init__(self, index: Index, incoming: IncomingLoans) -> None:
        self._index = index
        self._incoming = incoming
        self._woken: dict[QueueId, None] = {}

    @property
    def has_woken(self) -> bool:
        return bool(self._woken)

    def take_woken(self) -> Collection[QueueId]:
        """Return the queues that this executor's holds have woken since the last call."""
        woken, self._woken = self._woken, {}
        return woken

    def has_tasks(self, queue: QueueId) -> bool:
        return self._index.waiting_in(queue) > 0 or self._incoming.offered_in(queue) > 0

    def has_local_tasks(self, queue: QueueId) -> bool:
        return self._index.waiting_in(queue) > 0

    def contents(self, queue: QueueId) -> QueueContents:
        subqueues = [each for each in self._index.subqueues_of(queue) if each.waiting]
        return QueueContents(
            tasks=sum(each.waiting for each in subqueues) + self._incoming.offered_in(queue),
            size_bytes=sum(each.waiting * each.record_bytes for each in subqueues),
            since_ms=min((each.since_ms for each in subqueues), default=None),
            has_failed_call=starts_with_failed_call(subqueues) or self._incoming.offers.has_failed_call(queue),
        )

    def is_revoked(self, origin: RecordOrigin) -> bool:
        """Return whether a record comes from a partition that this node has lost or is handing over."""
        return origin.source is Source.INDEX and not self._index.owns(origin.assignment)

    def requested_queues(self) -> list[QueueId]:
        """Return the queues from which this node has asked to borrow tasks, and has no answer yet."""
        return [ask.queue for ask in self._incoming.open_asks()]

    def held_back(self, queue: QueueId) -> None:
        """Record that a tenant's queue must wait, so that the tenants in the overflow do not wait behind it."""
        self._index.note_served(queue)

    def wake(self, queues: Iterable[QueueId]) -> None:
        """Have the dispatchers and the lender try these queues again."""
        woken = dict.fromkeys(queues)
        self._woken |= woken
        self._index.wake(woken)

    def cancel_wake(self, queue: QueueId) -> None:
        self._woken.pop(queue, None)
        self._index.cancel_wake(queue)

    def keep_offer(self, queue: QueueId, origin: RecordOrigin | None) -> None:
        """Count a queue as offered until `forget_offer` is called. `origin` is that of its first task, if known."""
        self._incoming.keep(queue, origin)

    def forget_offer(self, queue: QueueId) -> None:
        self._incoming.forget(queue)
