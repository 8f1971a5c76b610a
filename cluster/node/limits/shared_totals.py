"""Keeps this node's shares of the cluster-wide concurrency and rate limits in line with its demand.

A *total* is a cluster-wide limit on one handler, such as 100 concurrent tasks. It is identified by its *subject*, which
names the type of limit and the handler, as in `rate:send_mail`. Each node holds a *share* of the total. The shares are
recorded in the ledger, which ensures that they never add up to more than the total.

A background thread repeats these steps for each total:

1. Count the handler's queued and running tasks on this node.
2. Plan the share (`fair_shares.py`): take more when tasks are waiting, and return what other nodes need.
3. Pass the resulting local limit to the executor, which runs the tasks and enforces the limit.
4. Request the planned share from the ledger.

Shares are valid only while the node renews its lease in the ledger. When the lease is about to end, the local limits
drop to zero, so that running tasks have a few seconds to finish before other nodes can get the shares.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Protocol

from quorate.cluster.node.interfaces import AnyExecutor, SessionLedger
from quorate.cluster.node.limits.executor_limits import ExecutorLimits
from quorate.cluster.node.limits.fair_shares import LocalUsage, ShareRequest, plan_share
from quorate.cluster.node.limits.held_shares import HeldShares
from quorate.cluster.node.limits.totals import RATE, RATE_UNITS, totals_of
from quorate.cluster.watched_thread import Failed, OnDemandThread
from quorate.executor import ExecutorError

POLL_S = 0.05  # the time between two rounds of planning
ROTATION_S = 2.0  # if a total does not divide evenly, the remainder rotates among the nodes at this interval


class WaitingCounts(Protocol):
    """What the flow thread reports: the tasks that have not reached the executor, by handler and kind."""

    waiting: Mapping[tuple[str, str], int]


class SharedTotals(OnDemandThread):
    """The `totals` thread, which runs only while the cluster has at least one total.

    Args:
        limits: Provides the cluster's configured limits, and passes local limits on to the executor.
        ledger: The ledger's client.
        executor: Reports its queued and running tasks.
        flow: The thread that dispatches tasks. It counts the waiting tasks that have not reached the executor yet.
        failed: Called with the exception if the `totals` thread dies.
    """

    def __init__(
        self,
        limits: ExecutorLimits,
        ledger: SessionLedger,
        executor: AnyExecutor,
        flow: WaitingCounts,
        *,
        failed: Failed,
    ) -> None:
        self._limits = limits
        self._executor = executor
        self._shares = HeldShares(ledger)
        self._flow = flow
        self._local_limits: Mapping[str, int] = {}  # by subject, as last passed to the executor
        super().__init__("totals", self._run, failed)

    def start_if_needed(self) -> None:
        """Start the thread if the cluster has any totals. Call this when the limits have changed."""
        if totals_of(self._limits.state()):
            self.start()

    def _run(self) -> None:
        while not self.stopping.wait(POLL_S):
            # Rates are scaled up, so that several nodes can divide even a rate of 1.
            totals = {
                subject: value * (RATE_UNITS if subject.startswith(RATE) else 1)
                for subject, value in totals_of(self._limits.state()).items()
            }
            if not (totals or self._local_limits):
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
        if not held.resolve(totals):  # the ledger's answer to the previous request is still unknown
            return
        rotation = int(time.time() / ROTATION_S)
        task_counts = self._executor.use({_handler(subject) for subject in totals})
        requests: dict[str, ShareRequest] = {}
        for subject, total in totals.items():
            queued, running = task_counts[_handler(subject)]
            queued += sum(count for (handler, _), count in self._flow.waiting.items() if handler == _handler(subject))
            usage = LocalUsage(queued, running, self._local_limits.get(subject, 0))
            if subject.startswith(RATE):  # a node with queued tasks could use the whole rate
                usage = LocalUsage(total if queued else 0)
            requests[subject] = plan_share(
                total, held.session, held.own_share(subject), held.others(subject), usage, rotation
            )
        self._apply({subject: request.limit for subject, request in requests.items()})
        held.request(totals, requests)

    def _apply(self, shares: Mapping[str, int]) -> None:
        """Set the executor's local limits, by subject, if they have changed."""
        if shares != self._local_limits:
            self._limits.share(self._executor, shares)
            self._local_limits = shares


def _handler(subject: str) -> str:
    return subject.partition(":")[2]
