"""Decides which bursts (`bursts.py`) are still open after a ledger was restored or lost.

The lost ledger may have closed a burst and started its task, and a submit must not join such a task. A burst therefore
stays open only if Kafka shows that its task still waits for its delay. All others are closed at their newest record.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from quorate.cluster.node.ordering.bursts import ROWS_MAX, BurstTable, Revision, close, drop, reopen


class QueuedRevision(NamedTuple):
    """An unfinished record of a debounced task. `due_ms` is 0 unless it waits in a delay tier for a first attempt."""

    order: int
    key: int
    revision: int
    submitted_ms: int
    due_ms: int

    @property
    def row(self) -> Revision:
        return self.order, self.key, self.revision


def stored_revisions(table: BurstTable) -> set[Revision]:
    """Return the records that the table expects in Kafka."""
    return {(burst.order, key, burst.stored) for key, burst in table.items() if burst.stored}


def rebuilding_commands(table: BurstTable, queued: Iterable[QueuedRevision], now_ms: int) -> list[list[Any]]:
    """Return the commands that make the table agree with Kafka."""
    by_key: dict[int, list[QueuedRevision]] = {}
    for record in sorted(queued):  # a later burst has a higher key
        by_key.setdefault(record.key, []).append(record)
    lost = stored_revisions(table) - {record.row for records in by_key.values() for record in records}
    last_keys = {records[0].order: key for key, records in by_key.items()}
    closed, reopened = list[Revision](), list[tuple[int, int, int, int]]()
    for key, records in by_key.items():
        newest, burst = records[-1], table.get(key)
        is_delayed = all(
            each.due_ms > now_ms if each.revision == newest.revision else each.due_ms
            for each in records
            if each.revision == newest.revision or not table.is_superseded(key, each.revision)
        )
        if not is_delayed or last_keys[newest.order] != key or (burst is not None and burst.is_closed):
            closed.append(newest.row)
        elif burst is not None and burst.stored == newest.revision:
            continue
        else:
            reopened.append((*newest.row, min(each.submitted_ms for each in records)))
    return [
        *map(drop, _parts(sorted(lost))),
        *(close(rows, is_forced=True) for rows in _parts(closed)),
        *map(reopen, _parts(reopened)),
    ]


def _parts(rows: list[Any]) -> list[list[Any]]:
    return [rows[first : first + ROWS_MAX] for first in range(0, len(rows), ROWS_MAX)]
