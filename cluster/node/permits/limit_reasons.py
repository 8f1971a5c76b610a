"""Describes the limit that tasks wait for."""

from __future__ import annotations

from functools import lru_cache

from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.limit_pauses import FOREVER_MS
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.permits.account import Account
from quorate.cluster.node.permits.needs import Need
from quorate.cluster.node.permits.waiters import Waiter
from quorate.cluster.values.log.reasons import Cause, Reason
from quorate.executor import Limit
from quorate.executor.internal_api import TENANT


def reason_of(account: Account, need: Need, tenant: str, rules: OperatorRules, wall_ms: int) -> Reason:
    """Return a reason that is equal for all tenants with the same value. `tenant` is a digest."""
    has_own_value = need.limit.scope == TENANT and (need.name, tenant) in rules.limit_sizes
    reason = _reason(need.name, need.limit, need.size, rules.tenant_ids.get(tenant, "") if has_own_value else "")
    if until_ms := account.closed_until_ms(need, wall_ms):
        text = f"waiting for {need.name}, which is paused"
        return Reason(reason.cause, text, need.name, 0 if until_ms == FOREVER_MS else until_ms)
    return reason


def detailed_reason(
    account: Account, need: Need, tenant: str, rules: OperatorRules, waiter: Waiter | None, wall_ms: int
) -> Reason:
    """Return `reason_of` with the limit's current use, and the earliest time at which the first task fits."""
    reason = reason_of(account, need, tenant, rules, wall_ms)
    if account.closed_until_ms(need, wall_ms):
        return reason
    units, number = (1, 0) if waiter is None else (waiter.units, waiter.number)
    used, free = account.table.usage(need.subject).used(account.clock.at(wall_ms)), account.free(need, wall_ms, number)
    text = f"{reason.text}: {used:,} {'is' if used == 1 else 'are'} used"
    if (reserved := need.size - used - free) > 0:
        text += f", {reserved:,} {'is' if reserved == 1 else 'are'} reserved for earlier tasks"
    if waiter is not None and waiter.task is not None and need.limit.weighted:
        text += f", and task {waiter.task.key} is next and needs {units:,}"
    until_ms = account.free_at_ms(need, units - free, wall_ms) if units > free else None
    return reason._replace(text=text, until_ms=until_ms or 0, ahead=max(0, reserved))


@lru_cache(1000)
def _reason(name: str, limit: Limit, size: int, tenant_id: str) -> Reason:
    if name.startswith(f"{Kind.TENANT}:"):
        return Reason(Cause.TENANT_LIMIT, f"the handler is at its concurrency limit of {size:,} per tenant", name)
    allowed = limit.describe(size)
    if tenant_id:
        name, allowed = f"{name}/{tenant_id}", allowed.replace("for each tenant", "for this tenant")
    cause = Cause.TENANT_NAMED_LIMIT if limit.scope == TENANT else Cause.NAMED_LIMIT
    return Reason(cause, f"waiting for {name} ({allowed})", name)
