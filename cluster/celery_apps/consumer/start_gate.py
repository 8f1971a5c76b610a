"""Decides when a request that Celery wants to run may go to its pool.

A worker that is cut off must start no prefetched message, because the cluster will deliver it again. A request therefore
waits until the worker's node has been *heard*: it has sent something just before the request's turn, or since. A new
delivery is such proof, so only a message that has waited needs a round trip.

The thread and green pools have no gate of their own, so requests also wait here for a free slot.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from celery.concurrency import thread

from quorate.cluster.celery_apps.consumer import links

FRESH_S = 0.02


def pool_size(pool: Any) -> int:
    """Return the number of slots. Before Celery 5.5, the `num_processes` of a green pool counts only the busy ones."""
    return int(pool._pool.size if pool.is_green else pool.num_processes or 0)


class StartGate:
    """Celery's event loop calls this, and any thread may call `leave`. `ask` sends a message to the connector.

    Attributes:
        heard_s: When the node was last heard.
    """

    def __init__(self, pool: Any, ask: Callable[[links.Confirm], None]) -> None:
        self.heard_s = -math.inf
        self._pool = pool
        self._counts_slots = pool.is_green or isinstance(pool, thread.TaskPool)
        self._ask = ask
        self._waiting: deque[Any] = deque()
        self._admitted: set[Any] = set()
        self._withdrawn: set[Any] = set()  # those that are still waiting
        self._asked_s: float | None = None  # for the first waiting request

    def enter(self, request: Any) -> bool:
        """Return whether the request may start now. Otherwise `take` returns it later."""
        if request in self._admitted:
            return True
        self._waiting.append(request)
        return len(self._waiting) == 1 and self.take() is not None

    def take(self) -> Any:
        """Return the next request to pass to the pool again, or None. The prefork pool keeps a slot until then."""
        if not self._waiting:
            return None
        if (request := self._waiting[0]) in self._withdrawn:
            self._withdrawn.remove(request)
        elif self._has_slot() and self._is_heard():
            self._admitted.add(request)
        else:
            return None
        self._asked_s = None
        return self._waiting.popleft()

    def leave(self, request: Any) -> None:
        """Forget a request that has ended or was withdrawn."""
        if request in self._admitted:
            self._admitted.remove(request)
            if self._counts_slots and self._waiting:  # the answer wakes the event loop
                self._ask(links.Confirm(time.monotonic() - FRESH_S))
        elif request in self._waiting:
            self._withdrawn.add(request)

    def _has_slot(self) -> bool:
        return not self._counts_slots or len(self._admitted) < pool_size(self._pool)

    def _is_heard(self) -> bool:
        since_s = time.monotonic() - FRESH_S if self._asked_s is None else self._asked_s
        if self.heard_s < since_s and self._asked_s is None:
            self._asked_s = since_s
            self._ask(links.Confirm(since_s))
        return self.heard_s >= since_s
