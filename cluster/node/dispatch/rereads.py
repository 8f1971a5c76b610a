"""Plans and tracks the requests that read records from Kafka again by offset.

A node keeps the offsets of all its unfinished tasks in an `Index`, but caches only some of their *bodies* (the values
of the Kafka records). It reads records again for four purposes:

- To refill the cache of a subqueue.
- To sort the head of an *overflow* by tenant (`overflow.py`).
- To *sweep* a partition, that is, to search it for cancelled, expired and long-waiting tasks (`sweep/`).
- To judge dependents whose bodies are not cached (`dependents.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from pyroaring import BitMap64

from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.index.partition import Partition
from quorate.cluster.node.dispatch.index.subqueue import Subqueue
from quorate.cluster.node.dispatch.sweep.copies import Copies
from quorate.cluster.node.dispatch.sweep.sweep import RANGE_OFFSETS_MAX, Sweep
from quorate.cluster.values.log.log_events import Fetched, Reread

# How many subqueues may have an open request. Requests are served in order, so more would only delay an urgent one.
SUBQUEUES_MAX = 2
# The maximum size of one read, for each purpose.
SUBQUEUE_BYTES = 2 << 20
SWEEP_BYTES = 512 << 10
# The cache can exceed its budget, because recently read bodies are protected from eviction. Above `CACHE_OVERSHOOT`
# times the budget, only subqueues without any cached body are refilled, with at most `OVER_BUDGET_BYTES` per read.
CACHE_OVERSHOOT = 1.25
OVER_BUDGET_BYTES = 64 << 10
PAUSE_AFTER_FAILURE_S = 0.2


class OverflowHead(NamedTuple):
    overflow: Subqueue
    offsets: BitMap64


class UnreadDependents(NamedTuple):
    subqueue: Subqueue


Purpose = Subqueue | OverflowHead | UnreadDependents | Partition


class Rereads:
    """Creates read requests, and remembers the purpose of each one until it is answered."""

    def __init__(self, index: Index, sweep: Sweep, copies: Copies, numbers: Iterator[int]) -> None:
        self._index = index
        self._sweep = sweep
        self._copies = copies
        self._open: dict[int, Purpose] = {}  # by request number
        self._numbers = numbers
        self._resume_s = 0.0  # after a failed read, `plan` requests nothing until this time

    def __contains__(self, number: object) -> bool:
        return number in self._open

    def plan(self, now: float, *, may_sweep: bool) -> list[Reread]:
        """Return new requests for subqueues that need bodies, and for the sweep."""
        if now < self._resume_s:
            return []
        index, requests = self._index, []
        open_by_type = Counter(map(type, self._open.values())) if self._open else Counter()
        if index.to_prefetch:
            index.trim_cache(now)
        budget_bytes = index.cache_bytes
        is_over_budget = index.cached_bytes > CACHE_OVERSHOOT * budget_bytes
        bytes_max = OVER_BUDGET_BYTES if is_over_budget else SUBQUEUE_BYTES
        while index.to_prefetch and open_by_type[Subqueue] < SUBQUEUES_MAX:
            subqueue = index.to_prefetch.pop()
            if (
                subqueue.needs_bodies
                and not (is_over_budget and subqueue.cached)  # `cached` is its number of cached bodies
                and subqueue not in self._open.values()  # it has no open request
            ):
                open_by_type[Subqueue] += 1
                origin, (first, stop) = subqueue.origin, subqueue.next_to_read()
                requests.append(self._request(subqueue, origin.topic, origin.partition, first, stop, bytes_max))
        if index.overflows and not open_by_type[OverflowHead]:
            requests += self._plan_overflow(bytes_max)
        if index.unread and may_sweep and self._copies.has_room and not open_by_type[UnreadDependents]:
            requests += self._plan_unread()
        if may_sweep and not open_by_type[Partition] and (found := self._sweep.next_range()) is not None:
            partition, first, stop = found
            requests.append(self._request(partition, partition.id.topic, partition.id.number, first, stop, SWEEP_BYTES))
        return requests

    def _plan_overflow(self, bytes_max: int) -> list[Reread]:
        """Return a request for the next overflow whose unserved tenants are running out, round-robin."""
        overflows = self._index.overflows
        for overflow in overflows:
            queue, topic, number, assignment, *_ = overflow.origin
            wanted = self._index.partitions[assignment].unserved.wanted(queue)
            if wanted and (head := BitMap64(islice(overflow.uncached - self._copies.in_progress(assignment), wanted))):
                overflows[overflow] = overflows.pop(overflow)
                return [
                    self._request(OverflowHead(overflow, head), topic, number, head.min(), head.max() + 1, bytes_max)
                ]
        return []

    def _plan_unread(self) -> list[Reread]:
        """Return a request for the next subqueue that has unread dependents, round-robin."""
        unread = self._index.unread
        for subqueue in unread:
            _, topic, number, assignment, *_ = subqueue.origin
            if subqueue.gate is not None and not self._index.partitions[assignment].is_leaving:
                unread[subqueue] = unread.pop(subqueue)
                offsets = subqueue.gate.unread
                first, last = offsets.min(), offsets[offsets.rank(offsets.min() + RANGE_OFFSETS_MAX) - 1]
                return [self._request(UnreadDependents(subqueue), topic, number, first, last + 1, SWEEP_BYTES)]
        return []

    def answered(self, fetched: Fetched, now: float) -> Purpose:
        """Close the request that `fetched` answers, and return its purpose."""
        if fetched.stop <= fetched.request.first:  # the read failed
            self._resume_s = now + PAUSE_AFTER_FAILURE_S
        return self._open.pop(fetched.request.number)

    def _request(self, purpose: Purpose, topic: str, partition: int, first: int, stop: int, bytes_max: int) -> Reread:
        request = Reread(next(self._numbers), topic, partition, first, stop, bytes_max)
        self._open[request.number] = purpose
        return request
