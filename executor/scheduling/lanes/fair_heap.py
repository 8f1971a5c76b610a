"""A heap of task queues that shares run time fairly among handlers.

`LaneQueue` uses it to choose the queue from which the next batch of tasks is taken. Queues are ordered by priority
level, then by *served seconds*, the run time that their handler has had, and then by age. A queue's entry in a heap is
its *key*.

A handler can have many queues, and its served seconds change with every batch. In a single heap, a handler with a
hundred queues would need a hundred keys updated each time. So each handler has a heap of its own queues, ordered
without served seconds, and only the first of these queues enters the top-level heap.

Keys are not updated in place. `best` examines each key when it reaches the top:

- When a queue's position changes, the caller gives the queue a new `key_version` and pushes a new key. A key with any
  other version is discarded.
- A key with outdated served seconds is corrected and sorted in again. This can wait until then because served seconds
  normally grow, so such a key reaches the top too early rather than too late.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from heapq import heapify, heappop, heappush, heapreplace
from typing import Final

from quorate.executor.scheduling.lanes.handler_queue import HandlerQueue

# Keys are plain tuples, because one is built for every batch. The constants below are the indexes of their fields.
QueueKey = tuple[int, float, float, int, HandlerQueue]
LEVEL: Final = 0  # priority level, which improves as a task waits; the lowest goes first
SERVED_S: Final = 1
QUEUED_AT_S: Final = 2  # when the queue's next task was queued
VERSION: Final = 3
QUEUE: Final = 4

# A key in a handler's own heap has the same fields, without served seconds.
HandlerKey = tuple[int, float, int, HandlerQueue]
_VERSION_INDEX: Final = 2
_QUEUE_INDEX: Final = 3


class FairHeap:
    """Orders queues fairly. `served_s` must contain every handler that has a queue in the heap."""

    def __init__(self, served_s: Mapping[str, float]) -> None:
        self._served_s = served_s
        self._top: list[QueueKey] = []  # the key of each handler's first queue, plus keys not yet discarded
        self._by_handler: dict[str, list[HandlerKey]] = {}

    def push(self, level: int, queued_at_s: float, version: int, queue: HandlerQueue) -> None:
        """Add a key for the queue. It also enters the top-level heap if it is now the first of its handler."""
        handler_heap = self._by_handler.get(queue.handler)
        if handler_heap is None:
            handler_heap = self._by_handler[queue.handler] = []
        heappush(handler_heap, (level, queued_at_s, version, queue))
        if handler_heap[0][_VERSION_INDEX] == version:
            heappush(self._top, (level, self._served_s[queue.handler], queued_at_s, version, queue))

    def best(self, is_eligible: Callable[[HandlerQueue], bool] | None = None) -> QueueKey | None:
        """Return the key of the next queue, skipping any queue that `is_eligible` rejects."""
        heap = self._top
        while heap:
            key = heap[0]
            queue = key[QUEUE]
            if key[VERSION] != queue.key_version:
                heappop(heap)
                self._promote(queue.handler)
                continue
            served_s = self._served_s[queue.handler]
            if served_s != key[SERVED_S]:
                heapreplace(heap, (key[LEVEL], served_s, key[QUEUED_AT_S], key[VERSION], queue))
                continue
            if is_eligible is None or is_eligible(queue):
                return key
            # The first queue is not eligible, so search all of them.
            return min((each for each in self._keys() if is_eligible(each[QUEUE])), default=None)
        return None

    def remove(self, queue: HandlerQueue) -> None:
        """Remove all keys of a queue immediately, rather than lazily.

        Each `LaneQueue` counts versions separately. If the queue moves to another one, its new version could equal
        that of a key left behind here, which would make that key valid again.
        """
        handler_heap = [key for key in self._by_handler.get(queue.handler, ()) if key[_QUEUE_INDEX] is not queue]
        heapify(handler_heap)
        self._by_handler[queue.handler] = handler_heap
        self._top = [key for key in self._top if key[QUEUE] is not queue]
        heapify(self._top)
        self._promote(queue.handler)

    def refresh(self, level_of: Callable[[HandlerQueue], int]) -> None:
        """Rebuild the heaps with current levels and served seconds."""
        keys = [(level_of(queue), queued_at_s, version, queue) for _, _, queued_at_s, version, queue in self._keys()]
        self._by_handler.clear()
        self._top.clear()
        for level, queued_at_s, version, queue in keys:
            self.push(level, queued_at_s, version, queue)

    def _promote(self, handler: str) -> None:
        """Push the first valid key of the handler's own heap onto the top-level heap."""
        handler_heap = self._by_handler.get(handler)
        while handler_heap and handler_heap[0][_VERSION_INDEX] != handler_heap[0][_QUEUE_INDEX].key_version:
            heappop(handler_heap)
        if handler_heap:
            level, queued_at_s, version, queue = handler_heap[0]
            heappush(self._top, (level, self._served_s[handler], queued_at_s, version, queue))
        else:
            self._by_handler.pop(handler, None)

    def _keys(self) -> Iterator[QueueKey]:
        """Yield the key of every queue, with current served seconds but possibly an outdated level."""
        for handler, handler_heap in self._by_handler.items():
            for level, queued_at_s, version, queue in handler_heap:
                if version == queue.key_version:
                    yield level, self._served_s[handler], queued_at_s, version, queue
