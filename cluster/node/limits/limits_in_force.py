"""The replicated limits at this node: what operators say about records, and what the executor is told (shell).

The ledger's thread replaces the rules and says that something changed. Then one thread tells the executor, which gives back what waits of a
handler that was paused or purged, so that the rules judge it anew. Every node logs every change with who made it.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Mapping

from quorate.cluster.engine.tables.limits import LimitsState, LimitsTable
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.engine.tables.totals import totals_of, within
from quorate.executor import Executor, Lane

LOGGED_MAX = 50  # changes at once, when a node has caught up

_log = logging.getLogger(__name__)


class LimitsInForce:
    """`rules` and `room` follow the ledger at once, so that they hold behind a barrier; `apply` tells the executor."""

    def __init__(self, max_backlog_s: float) -> None:
        self.table = LimitsTable(on_change=self._follow)
        self._rules = OperatorRules()
        self._paused_lanes: frozenset[str] = frozenset()
        self.applied = LimitsState()
        self.has_changed = threading.Event()
        self._max_backlog_s = max_backlog_s
        self._applied = threading.Condition()
        self._tuning = threading.Lock()
        self._shares: Mapping[str, int] = {}  # of limits over all nodes, by subject

    def _follow(self) -> None:
        """On the ledger's thread."""
        state = self.table.state
        self._rules = OperatorRules.of(state)
        self._paused_lanes = state.paused_lanes()
        self.has_changed.set()

    def rules(self) -> OperatorRules:
        """What operators say about records now. Replaced as a whole."""
        return self._rules

    def room(self, executor: Executor, lane: Lane) -> int:
        """How many tasks this lane takes now."""
        return 0 if lane.value in self._paused_lanes else executor.room(lane)

    def state(self) -> LimitsState:
        """As it is applied."""
        return self.applied

    def max_backlog_s(self) -> float:
        told = self.applied.value("max-backlog-s")
        return self._max_backlog_s if told is None else float(told)

    def apply(self, executor: Executor) -> None:
        """Only by one thread."""
        state, before = self.table.state, self.applied
        if state.number == before.number:
            return
        self._tune(executor, state)
        handlers = set(state.paused_handlers() - before.paused_handlers())
        handlers |= dict(state.purged_handlers().items() - before.purged_handlers().items()).keys()
        lanes = dict(state.purged_lanes().items() - before.purged_lanes().items()).keys()
        if handlers or lanes:
            executor.return_queued(handlers=handlers, lanes={Lane(lane) for lane in lanes})
        with self._applied:
            self.applied = state
            self._applied.notify_all()
        for change in [one for one in state.history if one.number > before.number][-LOGGED_MAX:]:
            _log.info(
                "limit_changed number=%d who=%s at_ms=%d what=%s subject=%s value=%s",
                change.number,
                change.who,
                change.at_ms,
                change.verb,
                change.subject,
                change.value,
            )

    def share(self, executor: Executor, shares: Mapping[str, int]) -> None:
        """This node's shares of limits over all nodes. Any thread."""
        self._shares = shares
        self._tune(executor, self.applied)

    def _tune(self, executor: Executor, state: LimitsState) -> None:
        with self._tuning:
            executor.tune(within(state.for_executor(), totals_of(state), self._shares))

    def await_applied(self, number: int, timeout_s: float) -> None:
        """Until the change with this number governs this node, or the time is over."""
        with self._applied:
            self._applied.wait_for(lambda: self.applied.number >= number, timeout_s)
