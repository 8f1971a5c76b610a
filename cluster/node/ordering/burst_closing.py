"""The open bursts (`bursts.py`) whose records wait in a dispatcher's `Ordering`, and those of them that it is closing.

A burst stays open, and collects further submits, until its order has no unfinished task and a worker is free for it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from quorate.cluster.node.counters import add_count
from quorate.cluster.node.ordering.bursts import ROWS_MAX, Revision, close
from quorate.cluster.values.log.queues import QueueId

REPEAT_S = 0.5  # a command may be lost


@dataclass(slots=True)
class _Closing:
    """A burst that is to be closed at `revision`, for a task of `queue`. The command is next proposed at `next_s`."""

    order: int
    revision: int
    queue: QueueId
    next_s: float = 0.0


class BurstClosing:
    """`key in closing` is true while a task's burst is being closed. `now` is a time on the monotonic clock.

    Attributes:
        by_queue: The number of bursts that are being closed, by queue.
    """

    def __init__(self) -> None:
        self._waiting: dict[int, Counter[int]] = {}  # by order and key, the number of waiting records
        self._closing: dict[int, _Closing] = {}  # by key
        self.by_queue: Counter[QueueId] = Counter()
        self._by_tenant: Counter[tuple[str, str | None]] = Counter()  # by handler and tenant, or None for all

    def __len__(self) -> int:
        return len(self._closing)

    def __contains__(self, key: object) -> bool:
        return key in self._closing

    def count(self, handler: str, tenant: str | None = None) -> int:
        """Return how many bursts of a handler, or of one of its tenants, are being closed."""
        return self._by_tenant[handler, tenant]

    def revisions(self) -> list[Revision]:
        """Return the bursts that are being closed."""
        return [(each.order, key, each.revision) for key, each in self._closing.items()]

    def not_closing(self, orders: Iterable[int]) -> list[int]:
        """Return the keys of these orders' waiting bursts that are not being closed."""
        return [
            key for order in self._waiting.keys() & orders for key in self._waiting[order] if key not in self._closing
        ]

    def add(self, order: int, key: int) -> None:
        self._waiting.setdefault(order, Counter())[key] += 1

    def remove(self, order: int, key: int) -> None:
        """Undo one call of `add`."""
        add_count(self._waiting[order], key, -1)
        if not self._waiting[order]:
            del self._waiting[order]

    def begin(self, order: int, key: int, revision: int, queue: QueueId) -> None:
        """Start to close a burst at a waiting record, unless it is being closed at a newer one."""
        if (closing := self._closing.get(key)) is None:
            self._closing[key] = _Closing(order, revision, queue)
            self._count(queue, 1)
        elif revision > closing.revision:
            closing.revision, closing.next_s = revision, 0.0

    def end(self, key: int) -> QueueId:
        """Stop closing a burst, and return its queue."""
        queue = self._closing.pop(key).queue
        self._count(queue, -1)
        return queue

    def commands(self, now: float) -> list[list[Any]]:
        """Return the commands that are due."""
        rows: list[Revision] = []
        for key, closing in self._closing.items():
            if closing.next_s <= now:
                closing.next_s = now + REPEAT_S
                rows.append((closing.order, key, closing.revision))
        return [close(rows[first : first + ROWS_MAX]) for first in range(0, len(rows), ROWS_MAX)]

    def _count(self, queue: QueueId, change: int) -> None:
        add_count(self.by_queue, queue, change)
        for tenant in (queue.tenant, None):
            add_count(self._by_tenant, (queue.handler, tenant), change)
