"""Plans and tracks the requests that read records from Kafka again by offset.

A node indexes the offsets of its unfinished tasks, but caches only some of their bodies. A request has one of three
purposes: to refill the cache of a *subqueue* (one queue's tasks in one partition), to *sweep* a partition for
cancelled, expired and long-waiting tasks (`sweep.py`), or to fetch the bodies of a *loan* (tasks borrowed from another
node) that was too large to carry them.
"""

from __future__ import annotations

from collections import Counter
from itertools import count
from typing import NamedTuple

from quorate.cluster.engine.dispatch.index import Index
from quorate.cluster.engine.dispatch.partition import Partition
from quorate.cluster.engine.dispatch.subqueue import Subqueue
from quorate.cluster.engine.dispatch.sweep import Sweep
from quorate.cluster.values.log.log_events import Fetched, Reread
from quorate.cluster.values.log.records import RawRecords

SUBQUEUES_MAX = 2  # read concurrently; requests are served in order, so more would only delay an urgent one
SUBQUEUE_BYTES = 2 << 20
SWEEP_BYTES = 512 << 10
LOAN_BYTES = 16 << 20
CACHE_OVERSHOOT = 1.25  # of the cache budget, while recently read bodies are protected from eviction
OVER_BUDGET_BYTES = 64 << 10  # beyond that, only subqueues without any body are read, and only this much
AFTER_FAILURE_S = 0.2


class BorrowedBodies(NamedTuple):
    """A loan whose records came without their values."""

    records: RawRecords


Purpose = Subqueue | Partition | BorrowedBodies


class Rereads:
    """The open requests, and what each is for. A `Partition` as the purpose means its sweep."""

    def __init__(self, index: Index, sweep: Sweep) -> None:
        self._index, self._sweep = index, sweep
        self._open: dict[int, Purpose] = {}
        self._numbers = count(1)
        self._resume_s = 0.0  # after a failed read, `plan` requests nothing until this time

    def loans(self) -> list[RawRecords]:
        """Return the borrowed records whose bodies are being read."""
        return [purpose.records for purpose in self._open.values() if isinstance(purpose, BorrowedBodies)]

    def plan(self, now: float, *, may_sweep: bool) -> list[Reread]:
        """Return new requests for subqueues that need bodies, and for the sweep."""
        if now < self._resume_s:
            return []
        index, requests = self._index, []
        # The number of open requests by type of purpose.
        reading = Counter(map(type, self._open.values())) if self._open else Counter()
        if index.to_prefetch:
            index.trim_cache(now)
        is_over_budget = index.cached_bytes > CACHE_OVERSHOOT * index.cache_bytes
        bytes_max = OVER_BUDGET_BYTES if is_over_budget else SUBQUEUE_BYTES
        while index.to_prefetch and reading[Subqueue] < SUBQUEUES_MAX:
            subqueue = next(iter(index.to_prefetch))
            del index.to_prefetch[subqueue]
            if (
                subqueue.needs_bodies
                and not (is_over_budget and subqueue.cached)
                and subqueue not in self._open.values()
            ):
                reading[Subqueue] += 1
                origin, (first, stop) = subqueue.origin, subqueue.next_to_read()
                requests.append(self._request(subqueue, origin.topic, origin.partition, first, stop, bytes_max))
        if may_sweep and not reading[Partition] and (found := self._sweep.next_range()) is not None:
            partition, first, stop = found
            requests.append(self._request(partition, partition.id.topic, partition.id.number, first, stop, SWEEP_BYTES))
        return requests

    def for_loan(self, records: RawRecords) -> Reread:
        """Return a new request for the bodies of borrowed records."""
        origin, offsets = records.origin, records.offsets
        first, stop = min(offsets), max(offsets) + 1
        return self._request(BorrowedBodies(records), origin.topic, origin.partition, first, stop, LOAN_BYTES)

    def answered(self, fetched: Fetched, now: float) -> Purpose:
        """Close the request that `fetched` answers, and return its purpose."""
        if fetched.stop <= fetched.request.first:  # the read failed
            self._resume_s = now + AFTER_FAILURE_S
        return self._open.pop(fetched.request.number)

    def _request(self, purpose: Purpose, topic: str, partition: int, first: int, stop: int, bytes_max: int) -> Reread:
        request = Reread(next(self._numbers), topic, partition, first, stop, bytes_max)
        self._open[request.number] = purpose
        return request
