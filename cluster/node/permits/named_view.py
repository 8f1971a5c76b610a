"""Lists the named limits that handlers declare, for `quorate limit list`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.permits.needs import needs_of
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.values.views import NamedLimitView
from quorate.executor import Handler, Limit
from quorate.executor.internal_api import CLUSTER


def named_limits(
    local: Mapping[str, Handler], others: HandlerDirectory, rules: OperatorRules, table: PermitsTable, now_ms: int
) -> tuple[NamedLimitView, ...]:
    """Return the limits by name. A name that versions of the handlers define differently is listed once for each."""
    users: dict[Limit, set[str]] = {}
    for handler in {*local, *others.handlers}:
        for version in others.limits_with(handler, local.get(handler)):
            for limit in version or ():
                users.setdefault(limit, set()).add(handler)
    views = (_view(limit, handlers, rules, table, now_ms) for limit, handlers in users.items())
    return tuple(sorted(views, key=lambda view: (view.subject, view.description)))


def _view(limit: Limit, users: Iterable[str], rules: OperatorRules, table: PermitsTable, now_ms: int) -> NamedLimitView:
    [need] = needs_of("", "any tenant", [limit], rules, "")
    return NamedLimitView(
        subject=need.name,
        value=need.size,
        description=limit.describe(need.size),
        scope=limit.scope,
        handlers=tuple(sorted(users)),
        used=table.usage(need.subject).used(table.clock.at(now_ms)) if limit.scope == CLUSTER else None,
    )
