"""The operators' settings that decide whether a task may run: pauses, purges, renames and tenant limits.

A *purge* drops the tasks of a handler or lane that were submitted up to a given time. A *lane* is a class of tasks with
similar cost, such as `cpu-short`.

`OperatorRules` is an immutable snapshot of these settings, which are stored in `LimitsState`. Every change produces a
new snapshot, so a reader always sees one consistent state.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Self

from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.limits.renames import Rename, new_name, renames_of
from quorate.cluster.node.limits.totals import tenants_of


@dataclass(frozen=True, slots=True, kw_only=True)
class OperatorRules:
    """The rules in force.

    Attributes:
        paused: The paused handlers.
        paused_lanes: The paused lanes.
        purged_handlers: By handler, the wall-clock time in milliseconds up to which submitted tasks are dropped.
        purged_lanes: The same by lane.
        renames: The renames by old name.
        tenants: By handler, the concurrency limit of each tenant.
    """

    paused: Collection[str] = frozenset()
    paused_lanes: Collection[str] = frozenset()
    purged_handlers: Mapping[str, int] = field(default_factory=dict)
    purged_lanes: Mapping[str, int] = field(default_factory=dict)
    renames: Mapping[str, Rename] = field(default_factory=dict)
    tenants: Mapping[str, int] = field(default_factory=dict)

    @classmethod
    def of(cls, limits: LimitsState) -> Self:
        return cls(
            paused=limits.paused_handlers(),
            paused_lanes=limits.paused_lanes(),
            purged_handlers=limits.purged_handlers(),
            purged_lanes=limits.purged_lanes(),
            renames=renames_of(limits),
            tenants=tenants_of(limits),
        )

    def new_name(self, handler: str, is_known: Callable[[str], bool]) -> Rename | None:
        """Return the rename that applies to the handler's tasks, or None.

        A rename applies only if no node has the old handler and some node has the new one. `is_known(name)` returns
        whether any node has a handler with that name.
        """
        return new_name(self.renames, handler, is_known) if self.renames else None

    def is_plain(self, handler: str) -> bool:
        """Return whether the handler's tasks can skip `is_purged`, because neither it nor any lane is purged."""
        return not self.purged_lanes and handler not in self.purged_handlers

    def is_purged(self, handler: str, lane: str, submitted_ms: int) -> bool:
        """Return whether a purge drops the task. `lane` is the lane stored in the task's Kafka record."""
        return submitted_ms <= max(self.purged_handlers.get(handler, -1), self.purged_lanes.get(lane, -1))


NO_RULES = OperatorRules()
