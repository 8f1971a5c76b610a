"""A two-level heap of queues, in which only each handler's first queue competes with other handlers.

Handlers are ordered by served seconds, which change with every batch and are shared by all queues of a handler. With a
single heap, a handler with a hundred kinds would need a hundred keys updated after each batch.

Keys are updated lazily when they reach the top: a superseded key is skipped, and outdated served seconds are corrected.
Served seconds normally grow, so an outdated key surfaces early rather than late.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from heapq import heapify, heappop, heappush, heapreplace

from quorate.executor.lanes.handler_queue import HandlerQueue

QueueKey = tuple[int, float, float, int, HandlerQueue]  # current level, served seconds, queued at, stamp, queue
OwnKey = tuple[int, float, int, HandlerQueue]  # the same without served seconds, for the queues of one handler


class FairHeap:
    """Orders queues fairly. `served_s` must contain every handler that has a queue in the heap."""

    def __init__(self, served_s: Mapping[str, float]) -> None:
        self._served_s = served_s
        self._firsts: list[QueueKey] = []  # each handler's first queue, plus stale keys
        self._own: dict[str, list[OwnKey]] = {}

    def push(self, level: int, queued_s: float, stamp: int, queue: HandlerQueue) -> None:
        own = self._own.get(queue.handler)
        if own is None:
            own = self._own[queue.handler] = []
        heappush(own, (level, queued_s, stamp, queue))
        if own[0][2] == stamp:
            heappush(self._firsts, (level, self._served_s[queue.handler], queued_s, stamp, queue))

    def best(self, may: Callable[[HandlerQueue], bool] | None = None) -> QueueKey | None:
        """Return the key of the next queue, skipping any queue that `may` rejects."""
        heap = self._firsts
        while heap:
            key = heap[0]
            queue = key[4]
            if key[3] != queue.stamp:
                heappop(heap)
                self._promote(queue.handler)
                continue
            served_s = self._served_s[queue.handler]
            if served_s != key[1]:
                heapreplace(heap, (key[0], served_s, key[2], key[3], queue))
                continue
            if may is None or may(queue):
                return key
            return min((each for each in self._keys() if may(each[4])), default=None)
        return None

    def remove(self, queue: HandlerQueue) -> None:
        """Remove all keys of a queue, so that a stamp from another lane cannot make them valid again."""
        own = [key for key in self._own.get(queue.handler, ()) if key[3] is not queue]
        heapify(own)
        self._own[queue.handler] = own
        self._firsts = [key for key in self._firsts if key[4] is not queue]
        heapify(self._firsts)
        self._promote(queue.handler)

    def refresh(self, level_of: Callable[[HandlerQueue], int]) -> None:
        """Rebuild the heaps with current levels and served seconds."""
        keys = [(level_of(key[4]), *key[1:]) for key in self._keys()]
        self._own.clear()
        self._firsts.clear()
        for level, _, queued_s, stamp, queue in keys:
            self.push(level, queued_s, stamp, queue)

    def _promote(self, handler: str) -> None:
        """Push the handler's first queue onto the top-level heap."""
        own = self._own.get(handler)
        while own and own[0][2] != own[0][3].stamp:
            heappop(own)
        if own:
            level, queued_s, stamp, queue = own[0]
            heappush(self._firsts, (level, self._served_s[handler], queued_s, stamp, queue))
        else:
            self._own.pop(handler, None)

    def _keys(self) -> Iterator[QueueKey]:
        """Yield the key of every queue, with current served seconds but possibly an outdated level."""
        for handler, own in self._own.items():
            for level, queued_s, stamp, queue in own:
                if stamp == queue.stamp:
                    yield level, self._served_s[handler], queued_s, stamp, queue
