"""Applies the replicated limits on this node.

The ledger's thread replaces the rules. Another thread then updates the executor, which returns its queued tasks of
paused or purged handlers and lanes so that the new rules apply to them. Every node logs every change and who made it.

The ledger is the state that Raft replicates to every node. Operators set the limits there. The executor manages this
node's worker processes. A lane is a class of tasks with similar cost, such as `cpu-short`. A *barrier* waits until the
local replica of the ledger has all earlier changes.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Mapping

from quorate.cluster.engine.tables.limit_commands import Kind
from quorate.cluster.engine.tables.limits import LimitsState, LimitsTable
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.engine.tables.totals import totals_of, within
from quorate.executor import Executor, Lane

LOGGED_MAX = 50  # the most changes that are logged together, as after catching up

_log = logging.getLogger(__name__)


class LimitsInForce:
    """The operators' limits, pauses and purges as they apply on this node.

    `rules` follows the ledger immediately, so it is current after a barrier. `apply` updates the executor.

    `on_change` is called on the ledger's thread after the rules were replaced, and must not block.
    """

    def __init__(self, max_backlog_s: float) -> None:
        self.table = LimitsTable(on_change=self._replace_rules)
        self._rules = OperatorRules()
        self.on_change: Callable[[], None] = lambda: None
        self.applied = LimitsState()
        self.has_changed = threading.Event()
        self._max_backlog_s = max_backlog_s
        self._applied_changed = threading.Condition()
        self._executor_lock = threading.Lock()
        self._executor_state = self.applied  # ahead of `applied` while `apply` runs
        self._shares: Mapping[str, int] = {}  # of cluster-wide limits, by subject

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
        if state.number == before.number:
            return
        self._executor_state = state
        self._update_executor(executor)
        # Find the handlers that were paused or purged, and the lanes that were purged, since the last call.
        handlers = set(state.paused_handlers() - before.paused_handlers())
        handlers |= dict(state.purged_handlers().items() - before.purged_handlers().items()).keys()
        lanes = dict(state.purged_lanes().items() - before.purged_lanes().items()).keys()
        if handlers or lanes:
            executor.return_queued(handlers=handlers, lanes={Lane(lane) for lane in lanes})
        with self._applied_changed:
            self.applied = state
            self._applied_changed.notify_all()
        for change in [one for one in state.history if one.number > before.number][-LOGGED_MAX:]:
            _log.info(
                "limit_changed number=%d who=%s at_ms=%d what=%s subject=%s value=%s",
                change.number,
                change.who,
                change.at_ms,
                *change.words(),
                change.value,
            )

    def share(self, executor: Executor, shares: Mapping[str, int]) -> None:
        """Set this node's shares of the cluster-wide limits. Any thread may call this."""
        self._shares = shares
        self._update_executor(executor)

    def _update_executor(self, executor: Executor) -> None:
        with self._executor_lock:
            state = self._executor_state
            executor.tune(within(state.for_executor(), totals_of(state), self._shares))

    def await_applied(self, number: int, timeout_s: float) -> None:
        """Wait until the change with this number applies on this node, or until the timeout."""
        with self._applied_changed:
            self._applied_changed.wait_for(lambda: self.applied.number >= number, timeout_s)
