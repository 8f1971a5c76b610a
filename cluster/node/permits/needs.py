"""Finds the limits that apply to a task, with the values that operators have set."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import lru_cache
from operator import attrgetter
from typing import NamedTuple

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.task import NewTask, Submitted
from quorate.executor import Limit
from quorate.executor.internal_api import NODE, TENANT

TENANT_CHARS_MAX = 64  # a real digest is shorter; this bounds the subject of a record that another program wrote


class Need(NamedTuple):
    """A limit as it applies to one task.

    Attributes:
        limit: The declaration.
        name: The name with which an operator changes it, such as `limit:llm-tokens` or `tenant:charge`.
        size: The value in force.
        tenant: The digest of the tenant that it counts for, or "" if the limit has another scope.
        subject: The key under which the ledger counts it (`_subject`).
    """

    limit: Limit
    name: str
    size: int
    tenant: str
    subject: str

    def units(self, cost: int) -> int:
        return units_of(cost, self.size, is_weighted=self.limit.weighted)


def units_of(cost: int, size: int, *, is_weighted: bool) -> int:
    """Return the units that a task uses. If the limit was lowered below its cost, it uses the whole limit."""
    return min(cost, size) if is_weighted else 1


def needs_of(handler: str, tenant: str, declared: Sequence[Limit], rules: OperatorRules, node: str) -> list[Need]:
    """Return the needs of a task that runs on `node`. `tenant` is a digest, or "".

    Those of its tenant come first, so that a task over its tenant's limit does not queue for a shared limit.
    """
    limits = [(f"limit:{limit.name}", limit) for limit in declared]
    if concurrency := rules.tenants.get(handler):
        limits.append((f"tenant:{handler}", _per_tenant(concurrency)))
    of_tenant, shared = [], []
    for name, limit in limits:
        size = rules.limit_sizes.get((name, "")) or limit.size
        if limit.scope != TENANT:
            shared.append(Need(limit, name, size, "", _subject(limit, name, node=node)))
        elif tenant:
            size = rules.limit_sizes.get((name, tenant)) or size
            digest = tenant[:TENANT_CHARS_MAX]
            of_tenant.append(Need(limit, name, size, digest, _subject(limit, name, tenant=digest)))
    return of_tenant + shared


def _subject(limit: Limit, name: str, *, node: str = "", tenant: str = "") -> str:
    """Return a key such as `60:limit:llm-tokens`, `0:limit:gpu@NODE` or `0:tenant:charge/TENANT`.

    It starts with the period in seconds, or 0. The ledger stores and hashes these keys, so their form cannot change.
    """
    if limit.scope == NODE:
        return f"{limit.period_s}:{name}@{node}"
    if limit.scope == TENANT:
        return f"{limit.period_s}:{name}/{tenant}"
    return f"{limit.period_s}:{name}"


def period_ms_of(subject: str) -> int:
    """Return the period of a subject in the ledger, whose commands do not include the limit's declaration."""
    return 1000 * int(subject.partition(":")[0])


def refuse_cost(task: NewTask, versions: Collection[Sequence[Limit] | None], rules: OperatorRules) -> Submitted | None:
    """Return a refusal unless some version of the handler might run a task with this cost.

    `versions` has the limits of each version, or None where they are unknown.
    """
    if not versions:
        return None
    exceeded: list[Need] = []  # one for each version that has a weighted limit
    for limits in versions:
        if limits is None:
            return None
        if any(limit.weighted for limit in limits):
            needs = needs_of(task.handler, tenant_digest(task.tenant), limits, rules, "")
            too_small = [need for need in needs if need.limit.weighted and task.cost > need.size]
            if not too_small:
                return None
            exceeded.append(too_small[0])
    if exceeded:
        need = min(exceeded, key=attrgetter("name", "size"))  # so that all nodes name the same limit
        reason = (
            f"a task with cost={task.cost} could never start: {need.name} allows {need.limit.describe(need.size)}. "
            "Split the task or raise the limit"
        )
    else:
        reason = f"cost={task.cost} has no effect: handler {task.handler!r} has no limit with weighted=True"
    return Submitted(key=task.key, error=reason, code="invalid")


@lru_cache(100)
def _per_tenant(concurrency: int) -> Limit:
    return Limit("tenant", concurrency=concurrency, scope=TENANT)
