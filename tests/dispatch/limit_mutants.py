"""Deliberate faults in the named limits and in the pausing and purging of tenants."""

from __future__ import annotations

from typing import Any

from quorate.cluster.node.flow.node_state import LiveNodeState
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.permits import permits_table, waiters
from quorate.cluster.node.permits.task_permits import TaskPermits
from quorate.cluster.node.permits.usage import Usage
from tests.dispatch import limits
from tests.dispatch.mutant import Mutant

_without_session, _issue, _is_purged = Usage.without_session, TaskPermits.issue, OperatorRules.is_purged


def _spend_at_the_grant(self: TaskPermits, origin: Any, offset: int, key: int, *rest: Any) -> None:
    _issue(self, origin, offset, key, *rest)
    permit = self._permits[key]
    self._spend(permit, [need for need in permit.needs if need.limit.per], 0, self.account.wall_ms)


EXCEEDED, LATE = "limit exceeded", "started late"
LIMIT_MUTANTS = {
    "the-ledger-trusts-the-prediction": Mutant(
        (permits_table, "count_fitting", lambda units, _: len(units)), EXCEEDED, limits.sharing
    ),
    "a-restart-refills-a-rate": Mutant(
        (Usage, "without_session", lambda self, session, _, now_ms: _without_session(self, session, 0, now_ms)),
        EXCEEDED,
        limits.restarted,
    ),
    "a-rate-is-spent-at-the-grant": Mutant((TaskPermits, "issue", _spend_at_the_grant), EXCEEDED, limits.stalled),
    "a-place-reserves-nothing": Mutant((Usage, "ahead_of", lambda *_: ()), LATE, limits.expensive_among_cheap),
    "patience-never-grows": Mutant((waiters, "PATIENCE_MAX_S", waiters.PATIENCE_S), LATE, limits.two_scarce_limits),
    "a-waiter-keeps-every-place": Mutant((waiters, "PATIENCE_S", 60.0), LATE, limits.waiting_for_another),
    "a-tenant-is-never-paused": Mutant(
        (LiveNodeState, "is_paused", lambda self, queue: queue.handler in self.rules.paused),
        "stopped tenant",
        limits.sharing,
    ),
    "a-tenant-is-never-purged": Mutant(
        (OperatorRules, "is_purged", lambda self, *task: _is_purged(self, *task[:3])), "stopped tenant", limits.sharing
    ),
}
