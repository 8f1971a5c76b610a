"""Decides when a request that Celery wants to run may go to its pool.

A request that is in a pool's own queue cannot be handed back, so it waits here for a free slot instead.

A worker that is cut off must start no prefetched message, because the cluster will deliver it again. A request therefore
also waits until the worker's node has been *heard*: it has sent something just before the request's turn, or since. A
new delivery is such proof, so only a message that has waited needs a round trip.
"""

from __future__ import annotations

import math
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import Any

from quorate.cluster.celery_apps.consumer import links

FRESH_S = 0.02


def pool_size(pool: Any) -> int:
    """Return the number of slots. Before Celery 5.5, the `num_processes` of a green pool counts only the busy ones."""
    return int(pool._pool.size if pool.is_green else pool.num_processes or 0)


class StartGate:
    """Celery's event loop calls `enter` and `take`. Any thread may call the rest.

    Args:
        pool: Celery's pool.
        admitted: The requests that are in it, including those of earlier sessions.
        ask: Sends a message to the connector, whose answer wakes the event loop.
        wake: Does that more cheaply, if the pool reports to the event loop.

    Attributes:
        heard_s: When the node was last heard.
    """

    def __init__(
        self, pool: Any, admitted: set[Any], ask: Callable[[links.Confirm], None], wake: Callable[[], None] | None
    ) -> None:
        self.heard_s = -math.inf
        self._pool = pool
        self._admitted = admitted
        self._ask = ask
        self._wake = wake or (lambda: ask(links.Confirm(time.monotonic() - FRESH_S)))
        self._waiting: OrderedDict[Any, float | None] = OrderedDict()  # each with the `since_s` of its question

    def enter(self, request: Any) -> bool:
        """Return whether the request may start now. Otherwise `take` returns it later."""
        if request in self._admitted:
            return True
        self._waiting[request] = None
        return len(self._waiting) == 1 and self.take() is not None

    def take(self) -> Any:
        """Return the next request to pass to the pool again, or None."""
        request, asked_s = next(iter(self._waiting.items()), (None, None))
        if request is None or len(self._admitted) >= pool_size(self._pool):
            return None
        since_s = time.monotonic() - FRESH_S if asked_s is None else asked_s
        if self.heard_s >= since_s:
            self._waiting.pop(request, None)
            self._admitted.add(request)
            return request
        if asked_s is None:
            self._waiting[request] = since_s
            self._ask(links.Confirm(since_s))
        return None

    def leave(self, request: Any) -> None:
        """Forget a request that has ended or was withdrawn."""
        self._waiting.pop(request, None)
        if request in self._admitted:
            self._admitted.remove(request)
            self.look_again()

    def look_again(self) -> None:
        """Have the event loop call `take` if a slot is free. Call this regularly, because the pool may have grown."""
        if self._waiting and len(self._admitted) < pool_size(self._pool):
            self._wake()
