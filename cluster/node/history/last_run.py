"""Finds the run that ended a task, without reading the whole history.

The history is ordered by time, and a finished task is known only by its key. But keys are issued in ascending order, and
most tasks end soon after their key was issued. So the search tries the newest blocks, and then reads forward from the
offset at which the blocks' keys first reach this key. That offset is only an estimate, so the older blocks come last.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Iterable
from typing import NamedTuple

from quorate.cluster.kafka.queries.search import Search
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.history_block import NOT_FINAL, EndedRun, HistoryBlock, decode_block
from quorate.cluster.values.log.records import PartitionId, Span, StoredRecord

NEWEST_S = 0.05  # spent on the newest blocks
STRIDE = 2_000  # blocks; reading this many takes as long as one step of the bisection
SAMPLED = 50  # blocks per step, because each has the keys of only one node or worker


class LastRun(NamedTuple):
    run: EndedRun
    offset: int


def find_last_run(search: Search, partition: PartitionId, stored: Span, key: int, deadline: float) -> LastRun | None:
    """Return the task's final run, or None if the history has none. Raises `Unavailable`, also at the deadline."""

    def has_reached_key(first: int) -> bool:
        sample = search.records(Cursor({partition: Span(first, min(first + SAMPLED, stored.stop))}))
        return any(block and block.key_max >= key for block in [_block(record.value) for record in sample])

    unread = Cursor({partition: stored})
    if found := _first_in(search.newest_first(unread, time.monotonic() + NEWEST_S), key):
        return found
    if unread.is_finished:
        return None
    first, stop = unread.step[partition]
    strides = range(first, stop, STRIDE)
    estimate = strides[max(0, bisect_left(strides, True, key=has_reached_key) - 1)]
    unread = Cursor({partition: Span(estimate, stop)}, {partition: Span(first, estimate)})
    found = _first_in(
        search.records(unread, deadline, where=lambda one: bool(_block_with(one.value() or b"", key))), key
    )
    if found is None and not unread.is_finished:
        raise Unavailable("the history could not be searched in time")
    return found


def _first_in(records: Iterable[StoredRecord], key: int) -> LastRun | None:
    return next((LastRun(run, one.offset) for one in records if (run := _final_run(one.value, key))), None)


def _block(value: bytes) -> HistoryBlock | None:
    try:
        return decode_block(value)
    except RecordError:
        return None


def _block_with(value: bytes, key: int) -> HistoryBlock | None:
    """Return the block if its range of keys includes this key."""
    return block if (block := _block(value)) and block.key_min <= key <= block.key_max else None


def _final_run(value: bytes, key: int) -> EndedRun | None:
    if (block := _block_with(value, key)) is None:
        return None
    try:
        return next((run for run in block.runs() if run.key == key and run.state not in NOT_FINAL), None)
    except RecordError:
        return None
