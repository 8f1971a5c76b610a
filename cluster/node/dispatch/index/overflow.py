"""Keeps a backlog of many small tenants as cheap as one large queue.

A subqueue costs kilobytes, and every review of the index visits it. But fair scheduling serves new tenants in the order
of their arrival, so only the first of them need one. The tasks of the later ones share an *overflow* subqueue, which
has only their offsets and is never dispatched. When few *unserved* tenants are left, the head of the overflow is read
from Kafka again and sorted by tenant.

A tenant stops counting once it is first served, so neither a long backlog nor a tenant's limit holds up the overflow.
"""

from __future__ import annotations

from collections import Counter

from quorate.cluster.node.counters import add_count
from quorate.cluster.values.log.queues import OVERFLOW, QueueId

UNSERVED_MAX = 400  # for each overflow


def overflow_of(queue: QueueId) -> QueueId:
    return queue._replace(tenant=OVERFLOW)


def may_overflow(queue: QueueId) -> bool:
    """An ordered task may not, because the tasks ahead of it could be waiting for it. Neither may a dependent."""
    return queue.tenant not in ("", OVERFLOW) and not (queue.ordered or queue.dependent)


class UnservedTenants:
    """The tenants' queues in one partition that have not been served."""

    def __init__(self) -> None:
        self._overflows: dict[QueueId, QueueId] = {}
        self._counts: Counter[QueueId] = Counter()  # by overflow

    def add(self, queue: QueueId) -> None:
        if may_overflow(queue):
            overflow = self._overflows[queue] = overflow_of(queue)
            self._counts[overflow] += 1

    def discard(self, queue: QueueId) -> None:
        if (overflow := self._overflows.pop(queue, None)) is not None:
            add_count(self._counts, overflow, -1)

    def is_full(self, overflow: QueueId) -> bool:
        return self._counts[overflow] >= UNSERVED_MAX

    def wanted(self, overflow: QueueId) -> int:
        """Return how many tasks to take out of the overflow now."""
        return UNSERVED_MAX if 2 * self._counts[overflow] < UNSERVED_MAX else 0
