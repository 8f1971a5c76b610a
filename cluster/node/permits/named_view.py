"""Lists the named limits that handlers declare, for `quorate limit list`."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.permits.needs import needs_of
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.views import NamedLimitView, TenantUseView
from quorate.executor import Handler, Limit
from quorate.executor.internal_api import CLUSTER, TENANT

NO_REAL_TENANT = "\0"  # has no value of its own, so it gets the common one


def named_limits(
    local: Mapping[str, Handler],
    others: HandlerDirectory,
    rules: OperatorRules,
    table: PermitsTable,
    now_ms: int,
    tenants: Collection[str],
) -> tuple[NamedLimitView, ...]:
    """Return the limits by name, with their use by `tenants`. A name with several definitions is listed for each."""
    users: dict[Limit, set[str]] = {}
    for handler in {*local, *others.handlers}:
        for version in others.limits_with(handler, local.get(handler)):
            for limit in version or ():
                users.setdefault(limit, set()).add(handler)

    def use_of(limit: Limit, tenant: str) -> TenantUseView:
        [need] = needs_of("", tenant_digest(tenant), [limit], rules, "")
        return TenantUseView(
            tenant=tenant, value=need.size, used=table.usage(need.subject).used(table.clock.at(now_ms))
        )

    views = []
    for limit, handlers in users.items():
        shared = use_of(limit, NO_REAL_TENANT)
        uses = [use_of(limit, tenant) for tenant in tenants if limit.scope == TENANT]
        views.append(
            NamedLimitView(
                subject=f"limit:{limit.name}",
                value=shared.value,
                description=limit.describe(shared.value),
                scope=limit.scope,
                handlers=tuple(sorted(handlers)),
                used=shared.used if limit.scope == CLUSTER else None,
                tenants=tuple(sorted(uses, key=lambda use: (-use.used, use.tenant))),
            )
        )
    return tuple(sorted(views, key=lambda view: (view.subject, view.description)))
