"""Applies the operators' limits, pauses and purges on this node.

Operators set them in the ledger. They apply to handlers and to lanes. A change takes effect in two steps:

1. The ledger's thread updates `table`. That immediately replaces `rules()`, and sets the event `has_changed`.
2. Another thread waits for that event and calls `apply`, which passes the new limits to the executor. From then on,
   `state()` includes the change. Every node logs it.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable

from quorate.cluster.node.limits.executor_limits import ExecutorLimits
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.limits_table import LimitsState, LimitsTable
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.executor import Executor

LOGGED_MAX = 50  # a node that catches up on many changes logs only this many of the newest

_log = logging.getLogger(__name__)


class LimitsInForce:
    """The operators' limits, pauses and purges as they apply on this node.

    `rules()` is always as current as this node's replica of the ledger. `state()` lags until `apply` has run.

    `on_change` is called on the ledger's thread after the rules were replaced, and must not block.
    """

    def __init__(self, max_backlog_s: float) -> None:
        self.table = LimitsTable(on_change=self._replace_rules)
        self._rules = OperatorRules()
        self.on_change: Callable[[], None] = lambda: None
        self.applied = LimitsState()  # the table's state as of the last completed `apply`
        self.has_changed = threading.Event()
        self._max_backlog_s = max_backlog_s
        self._applied_changed = threading.Condition()
        self.own = ExecutorLimits()  # those of this node's executor

    def _replace_rules(self) -> None:
        self._rules = OperatorRules.of(self.table.state)
        self.has_changed.set()
        self.on_change()

    def rules(self) -> OperatorRules:
        return self._rules

    def state(self) -> LimitsState:
        """Return the state that the executor was last given."""
        return self.applied

    def max_backlog_s(self) -> float:
        """Return the backlog, in seconds of work, above which submits are refused."""
        override = self.applied.value(Kind.MAX_BACKLOG_S)
        return self._max_backlog_s if override is None else float(override)

    def apply(self, executor: Executor) -> None:
        """Give the executor the newest limits. Only one thread may call this."""
        state, before = self.table.state, self.applied
        if state.last_change_number == before.last_change_number:
            return
        self.own.apply(executor, state)
        with self._applied_changed:
            self.applied = state
            self._applied_changed.notify_all()
        for change in [one for one in state.history if one.number > before.last_change_number][-LOGGED_MAX:]:
            values = change.number, change.who, change.at_ms, *change.words(), change.value
            _log.info("limit_changed number=%d who=%s at_ms=%d what=%s subject=%s value=%s", *values)

    def await_applied(self, number: int, timeout_s: float) -> None:
        """Wait until the change with this number applies on this node, or until the timeout."""
        with self._applied_changed:
            self._applied_changed.wait_for(lambda: self.applied.last_change_number >= number, timeout_s)
