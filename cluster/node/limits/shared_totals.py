"""Manages this node's shares of cluster-wide concurrency and rate limits, as `fair_shares.py` plans them.

The ledger ensures that the shares never add up to more than the total. This thread requests more when tasks are
waiting, returns what other nodes need, and updates the executor. When the node's lease is about to end, no more tasks
of such handlers start here, so the last runs have a few seconds to finish before other nodes can get the share.

`KeyService` is this node's access to the ledger, the state that Raft replicates. A *total* is one such limit, and its
*subject* names the type of limit and the handler, as in `rate:NAME`. Shares are valid while the node renews its *lease*
in the ledger. The executor runs the tasks and enforces the shares.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

from quorate.cluster.engine.load.fair_shares import LocalUsage, ShareRequest, plan_share
from quorate.cluster.engine.tables.totals import RATE, RATE_UNITS, totals_of
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.limits.held_shares import HeldShares
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.watched_thread import OnDemandThread
from quorate.consensus import KeyService
from quorate.executor import Executor, ExecutorError

POLL_S = 0.05  # while there are cluster-wide limits
TURN_S = 2.0  # nodes take turns this long at a remainder that cannot be divided


class SharedTotals:
    """The `totals` thread, which runs only while the cluster has such limits."""

    def __init__(
        self,
        limits: LimitsInForce,
        keys: KeyService,
        executor: Executor,
        flow: FlowThread,
        *,
        failed: Callable[[BaseException], None],
    ) -> None:
        self._limits, self._executor, self._shares = limits, executor, HeldShares(keys)
        self._flow = flow
        self._in_force: Mapping[str, int] = {}
        self._thread = OnDemandThread("totals", self._run, failed)
        self.stop = self._thread.stop

    def start_if_needed(self) -> None:
        """Start the thread if the cluster has shared limits. Call this when the limits have changed."""
        if totals_of(self._limits.state()):
            self._thread.start()

    def _run(self) -> None:
        while not self._thread.stopping.wait(POLL_S):
            # Rates are scaled up, so that several nodes can divide even a rate of 1.
            totals = {
                subject: value * (RATE_UNITS if subject.startswith(RATE) else 1)
                for subject, value in totals_of(self._limits.state()).items()
            }
            if not (totals or self._in_force):
                return
            try:
                self._rebalance(totals)
            except ExecutorError:  # the executor is stopping
                return

    def _rebalance(self, totals: Mapping[str, int]) -> None:
        """Plan this node's share of each total from its demand, apply it, and request it from the ledger."""
        held = self._shares
        if not held.is_leased():
            self._apply(dict.fromkeys(totals, 0))
            return
        if not held.resolve():
            return
        turn = int(time.time() / TURN_S)
        use = self._executor.use({_handler(subject) for subject in totals})
        requests: dict[str, ShareRequest] = {}
        for subject, total in totals.items():
            queued, running = use[_handler(subject)]
            queued += sum(count for (handler, _), count in self._flow.waiting.items() if handler == _handler(subject))
            used = LocalUsage(queued, running, self._in_force.get(subject, 0))
            if subject.startswith(RATE):  # a node with queued tasks could use the whole rate
                used = LocalUsage(total if queued else 0)
            requests[subject] = plan_share(
                total, held.session, held.own_share(subject), held.others(subject), used, turn
            )
        self._apply({subject: one.limit for subject, one in requests.items()})
        held.request(totals, requests)

    def _apply(self, shares: Mapping[str, int]) -> None:
        if shares != self._in_force:
            self._limits.share(self._executor, shares)
            self._in_force = shares


def _handler(subject: str) -> str:
    return subject.partition(":")[2]
