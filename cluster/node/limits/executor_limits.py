"""Passes the operators' limits, pauses and purges to one executor: the node's own, or that of a worker.

A cluster-wide limit is divided among the executors. The part of each is its *share*.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping

from quorate.cluster.node.interfaces import AnyExecutor
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.limits.totals import restrict_to_shares, totals_of
from quorate.executor import Lane


class ExecutorLimits:
    """The limits that one executor was last given."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._state = LimitsState()
        self._shares: Mapping[str, int] = {}  # by limit, such as "total:HANDLER" or "rate:HANDLER"

    def state(self) -> LimitsState:
        return self._state

    def apply(self, executor: AnyExecutor, state: LimitsState) -> None:
        """Give the executor the limits of a newer state. Only one thread may call this."""
        before = self._state
        self._state = state
        self._update_executor(executor)
        # Tasks that are already queued in the executor have passed the old rules. Have it hand back to the node those
        # whose handler was paused or purged, or whose lane was purged, since the last call.
        # Purges are compared as (name, time) pairs, so that a second purge of the same name counts as new.
        purged = {kind: dict(state.purge_times(kind).items() - before.purge_times(kind).items()) for kind in Kind}
        handlers = {*(state.paused_names(Kind.HANDLER) - before.paused_names(Kind.HANDLER)), *purged[Kind.HANDLER]}
        lanes = set(purged[Kind.LANE])
        tenants = state.paused_names(Kind.TENANT) - before.paused_names(Kind.TENANT)
        if tenants or purged[Kind.TENANT]:
            handlers |= set(executor.handlers)  # the executor does not know the tenants
        if handlers or lanes:
            executor.return_queued(handlers=handlers, lanes={Lane(lane) for lane in lanes})

    def share(self, executor: AnyExecutor, shares: Mapping[str, int]) -> None:
        """Set the executor's shares of the cluster-wide limits. Any thread may call this."""
        self._shares = shares
        self._update_executor(executor)

    def _update_executor(self, executor: AnyExecutor) -> None:
        """Give the executor the per-node limits, lowered to its shares of the cluster-wide ones."""
        with self._lock:
            state = self._state
            node_limits, cluster_limits = state.for_executor(), totals_of(state)
            executor.tune(restrict_to_shares(node_limits, cluster_limits, self._shares))
