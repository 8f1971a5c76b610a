"""The operators' settings that decide whether a task may run: pauses, purges, renames and limits.

A *purge* drops the tasks of a handler, lane or tenant that were submitted up to a given time.

`OperatorRules` is an immutable snapshot of these settings, which are stored in `LimitsState`. Every change produces a
new snapshot, so a reader always sees one consistent state.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Self

from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.limits.renames import Rename, new_name, renames_of
from quorate.cluster.node.limits.totals import tenants_of
from quorate.cluster.values.log.queues import OVERFLOW
from quorate.cluster.values.refusals import tenant_digest


@dataclass(frozen=True, slots=True, kw_only=True)
class OperatorRules:
    """The rules in force.

    Attributes:
        paused: The paused handlers.
        paused_lanes: The paused lanes.
        paused_tenants: The digests of the paused tenants.
        purged_handlers: By handler, the wall-clock time in milliseconds up to which submitted tasks are dropped.
        purged_lanes: The same by lane.
        purged_tenants: The same by the digest of a tenant.
        renames: The renames by old name.
        tenants: By handler, the concurrency limit of each tenant.
        limit_sizes: The values of named limits, by `limit:NAME` and the digest of a tenant, or "" for all tenants.
        tenant_ids: By digest, the IDs of the tenants that have their own value of a named limit.
    """

    paused: Collection[str] = frozenset()
    paused_lanes: Collection[str] = frozenset()
    paused_tenants: Collection[str] = frozenset()
    purged_handlers: Mapping[str, int] = field(default_factory=dict)
    purged_lanes: Mapping[str, int] = field(default_factory=dict)
    purged_tenants: Mapping[str, int] = field(default_factory=dict)
    renames: Mapping[str, Rename] = field(default_factory=dict)
    tenants: Mapping[str, int] = field(default_factory=dict)
    limit_sizes: Mapping[tuple[str, str], int] = field(default_factory=dict)
    tenant_ids: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def of(cls, limits: LimitsState) -> Self:
        return cls(
            paused=limits.paused_names(Kind.HANDLER),
            paused_lanes=limits.paused_names(Kind.LANE),
            paused_tenants=frozenset(map(tenant_digest, limits.paused_names(Kind.TENANT))),
            purged_handlers=limits.purge_times(Kind.HANDLER),
            purged_lanes=limits.purge_times(Kind.LANE),
            purged_tenants={tenant_digest(name): at_ms for name, at_ms in limits.purge_times(Kind.TENANT).items()},
            renames=renames_of(limits),
            tenants=tenants_of(limits),
            limit_sizes={
                (f"{Kind.LIMIT}:{name}", tenant_digest(tenant)): size
                for subject, size in limits.values(Kind.LIMIT).items()
                for name, _, tenant in [subject.partition("/")]
            },
            tenant_ids={
                tenant_digest(tenant): tenant
                for each in limits.values(Kind.LIMIT)
                if (tenant := each.partition("/")[2])
            },
        )

    def new_name(self, handler: str, is_known: Callable[[str], bool]) -> Rename | None:
        """Return the rename that applies to the handler's tasks, or None.

        A rename applies only if no node has the old handler and some node has the new one. `is_known(name)` returns
        whether any node has a handler with that name.
        """
        return new_name(self.renames, handler, is_known) if self.renames else None

    @property
    def purges(self) -> object:
        """A value that changes with every purge."""
        return self.purged_handlers, self.purged_lanes, self.purged_tenants

    @property
    def stops_tasks(self) -> bool:
        """Whether anything is paused or purged."""
        is_paused = self.paused or self.paused_lanes or self.paused_tenants
        return bool(is_paused or self.purged_handlers or self.purged_lanes or self.purged_tenants)

    def is_plain(self, handler: str, tenant: str = "") -> bool:
        """Return whether tasks can skip `is_purged`, because no purge names their handler, their tenant or any lane."""
        may_be_of_purged_tenant = bool(self.purged_tenants) if tenant == OVERFLOW else tenant in self.purged_tenants
        return not (self.purged_lanes or handler in self.purged_handlers or may_be_of_purged_tenant)

    def is_purged(self, handler: str, lane: str, submitted_ms: int, tenant: str = "") -> bool:
        """Return whether a purge drops the task. `lane` is the lane stored in the task's Kafka record."""
        return submitted_ms <= max(
            self.purged_handlers.get(handler, -1), self.purged_lanes.get(lane, -1), self.purged_tenants.get(tenant, -1)
        )


NO_RULES = OperatorRules()
