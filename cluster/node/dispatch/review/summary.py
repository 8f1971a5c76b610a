"""Counts the unfinished tasks in the index, for other threads and nodes.

An unfinished task is in one of three states:

- *Waiting*: it has not been dispatched yet.
- *Dispatched*: it is in flight on this node, or lent to another node.
- *Parked*: it is set aside, for example because it is running elsewhere. This includes tasks that are in doubt.
"""

from __future__ import annotations

import math
from collections.abc import Generator
from dataclasses import dataclass

from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.index.subqueue import Subqueue
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.parked import PARKED_RECORD_BYTES, ParkedRecords
from quorate.cluster.values.log.queues import UNREADABLE, IndexSummary, QueueCount


@dataclass
class _Tally:
    """The fields of a `QueueCount` while they are being added up."""

    lane: str
    waiting: int = 0
    dispatched: int = 0
    parked: int = 0
    queues: int = 0
    since_ms: int = 0
    in_doubt: int = 0
    ordered: int = 0


def summarize(index: Index, parked: ParkedRecords, ordering: Ordering) -> Generator[int, None, IndexSummary]:
    """Count the unfinished tasks by handler and kind, and estimate their memory."""
    partitions = index.partitions.values()
    read_to_end = [each.id.number for each in partitions if each.position >= each.end]
    tallies: dict[tuple[str, str], _Tally] = {}
    in_doubt = parked.in_doubt()
    for subqueue in list(index.subqueues()):
        queue = subqueue.origin.queue
        if queue != UNREADABLE:  # that queue has the records that are not tasks
            name = queue.handler, queue.kind
            tally = tallies.get(name) or tallies.setdefault(name, _Tally(queue.lane))
            _count(subqueue, tally, parked.counts.get(subqueue.origin, 0), ordering)
            tally.in_doubt += in_doubt.get(subqueue.origin, 0)
        yield 1
    return IndexSummary(
        counts=[QueueCount(*name, **vars(tally)) for name, tally in tallies.items()],
        partitions=read_to_end,
        index_bytes=index.size_bytes() + PARKED_RECORD_BYTES * len(parked),
        cached_bytes=index.cached_bytes + ordering.cached_bytes,
    )


def _count(subqueue: Subqueue, tally: _Tally, parked: int, ordering: Ordering) -> None:
    # Tasks that must run in order wait for their predecessors in `Ordering`. The subqueue counts these blocked
    # tasks as unfinished, but not as waiting.
    blocked, oldest_ms = ordering.waiting_in(subqueue.origin)  # the time is 0 if none is blocked
    if ready := subqueue.waiting:
        oldest_ms = min(oldest_ms, subqueue.since_ms) if oldest_ms else subqueue.since_ms
    if 0 < oldest_ms < (tally.since_ms or math.inf):
        tally.since_ms, tally.lane = oldest_ms, subqueue.origin.queue.lane
    tally.waiting += ready + blocked + subqueue.blocked  # a blocked dependent is not due, so it has no age
    tally.dispatched += max(0, len(subqueue.open) - subqueue.purged - ready - blocked - subqueue.blocked - parked)
    tally.parked += parked
    tally.queues += 1
    tally.ordered += blocked
