"""Finds the limit that a queued task waits for, from any node's replica of the permits table."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from quorate.cluster.node.permits.needs import Need
from quorate.cluster.node.permits.permits_table import PermitsTable


class Awaited(NamedTuple):
    """A limit without room for a task, which needs `units` of it. `free_ms` is the earliest time for them, or 0."""

    need: Need
    units: int
    used: int
    free_ms: int


def awaited_limit(table: PermitsTable, needs: Iterable[Need], cost: int, now_ms: int) -> Awaited | None:
    """Return the first of `needs` that has no room for a task with this cost, after those that already wait for it."""
    now_ms = table.clock.at(now_ms)
    for need in needs:
        usage, units = table.usage(need.subject), need.units(cost)
        if usage.free(need.size, now_ms) < units:
            used = usage.used(now_ms)
            free_ms = usage.expiry_ms(used + units - need.size, now_ms) if used + units > need.size else None
            return Awaited(need, units, used, table.clock.to_wall_ms(free_ms) if free_ms else 0)
    return None
