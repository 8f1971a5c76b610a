"""Keeps outbox rows with the same order key in order, although relays skip rows that are locked or postponed.

Each row is a task that a relay will submit, and tasks that share an order key must run in the order in which they were
written. Row IDs sort in that order. A relay submits a row only together with all earlier rows of its order key, or
after those have left the table. A row's `try_ms` is the time of its next submit, or None if relays have given up on it.

Rows with the same debounce key are kept in order too, so that the last one sets the arguments of their task. They do
not wait for a row on which relays have given up.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.cluster.outbox.outbox_table import DEBOUNCED, OutboxRow, RowUpdate, order_key_of

# How long a row is postponed when an earlier row blocks it.
LOCKED_MS = 100  # the earlier row is probably being submitted by another relay
GIVEN_UP_MS = 10_000  # the earlier row waits for an operator

OrderedRow = tuple[str, str, int | None]  # the ID, options and `try_ms` of a row that has an order key


def postpone_blocked_rows(
    batch: Mapping[str, OutboxRow], earlier: Iterable[OrderedRow], now_ms: int
) -> dict[str, RowUpdate]:
    """Return the new values of the rows in `batch` that must wait for a row outside it. `earlier` is sorted by ID."""
    order_keys = {row_id: order_key_of(row.options) for row_id, row in batch.items()}
    # For each order key, find the oldest row outside the batch.
    undecided, blockers = set(order_keys.values()), dict[str, tuple[str, int | None]]()
    for row_id, options, try_ms in earlier:
        if row_id not in batch and (order_key := order_key_of(options)) in undecided:
            if try_ms is None and order_key.startswith(DEBOUNCED):
                continue
            blockers[order_key] = row_id, try_ms
            undecided.remove(order_key)
            if not undecided:
                break
    waiting = {}
    for row_id, row in batch.items():
        blocker_id, try_ms = blockers.get(order_keys[row_id], (row_id, 0))  # by default itself, which never blocks
        if blocker_id < row_id:
            next_try_ms = now_ms + GIVEN_UP_MS if try_ms is None else max(try_ms, now_ms + LOCKED_MS)
            option = "debounce" if order_keys[row_id].startswith(DEBOUNCED) else "order"
            waiting[row_id] = RowUpdate(
                next_try_ms, row.refusals, f"waiting for row {blocker_id}, which has the same {option} key"
            )
    return waiting
