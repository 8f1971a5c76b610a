"""Finds the limits that apply to a task, with the values that operators have set."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import NamedTuple

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.task import NewTask, Submitted
from quorate.executor import Limit
from quorate.executor.internal_api import CLUSTER, NODE, TENANT


class Need(NamedTuple):
    """A limit as it applies to one task.

    Attributes:
        subject: The name under which the ledger counts it. It starts with the period in seconds, or 0, and a colon.
        size: The value in force.
        limit: The declaration.
        name: The name with which an operator changes it, such as `limit:llm-tokens` or `tenant:charge`.
    """

    subject: str
    size: int
    limit: Limit
    name: str

    @property
    def tenant(self) -> str:
        """The digest of the tenant that it counts for, or "" if the limit has another scope."""
        return self.subject.rpartition("/")[2] if self.limit.scope == TENANT else ""

    def units(self, cost: int) -> int:
        return units_of(cost, self.size, is_weighted=self.limit.weighted)


def units_of(cost: int, size: int, *, is_weighted: bool) -> int:
    """Return the units that a task uses. If the limit was lowered below its cost, it uses the whole limit."""
    return min(cost, size) if is_weighted else 1


def period_ms_of(subject: str) -> int:
    return 1000 * int(subject.partition(":")[0])


def needs_of(handler: str, tenant: str, declared: Sequence[Limit], rules: OperatorRules, node: str) -> list[Need]:
    """Return the needs of a task that runs on `node`. `tenant` is a digest, or "".

    Those of its tenant come first, so that a task which exceeds them never takes a place in a shared line.
    """
    named = [(f"limit:{limit.name}", limit) for limit in declared]
    if per_tenant := rules.tenants.get(handler):
        named.append((f"tenant:{handler}", _per_tenant(per_tenant)))
    parts = {CLUSTER: "", NODE: f"@{node}", TENANT: f"/{tenant[:64]}"}
    needs = [
        Need(f"{limit.period_s}:{name}{parts[limit.scope]}", _size(name, limit, tenant, rules), limit, name)
        for name, limit in named
        if tenant or limit.scope != TENANT
    ]
    return sorted(needs, key=lambda need: need.limit.scope != TENANT)


def refuse_cost(task: NewTask, versions: Collection[Sequence[Limit] | None], rules: OperatorRules) -> Submitted | None:
    """Return a refusal if no version of the handler could run a task with this cost.

    `versions` has the limits of each version, or None where they are unknown.
    """
    reason = min(("" if limits is None else _cost_problem(task, limits, rules) for limits in versions), default="")
    return Submitted(key=task.key, error=reason, code="invalid") if reason else None


def _cost_problem(task: NewTask, declared: Sequence[Limit], rules: OperatorRules) -> str:
    if not any(limit.weighted for limit in declared):
        return f"cost={task.cost} has no effect: handler {task.handler!r} has no limit with weighted=True"
    for need in needs_of(task.handler, tenant_digest(task.tenant), declared, rules, ""):
        if need.limit.weighted and task.cost > need.size:
            return (
                f"a task with cost={task.cost} could never start: {need.name} allows {need.limit.describe(need.size)}. "
                "Split the task or raise the limit"
            )
    return ""


def _size(name: str, limit: Limit, tenant: str, rules: OperatorRules) -> int:
    own = rules.limit_sizes.get((name, tenant)) if limit.scope == TENANT else None
    return own or rules.limit_sizes.get((name, "")) or limit.size


@lru_cache(100)
def _per_tenant(concurrency: int) -> Limit:
    return Limit("tenant", concurrency=concurrency, scope=TENANT)
