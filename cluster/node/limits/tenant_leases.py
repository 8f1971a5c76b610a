"""Leases this node's shares of per-tenant limits from the ledger while tasks run or are about to.

The ledger holds at most a thousand names of shared totals. Unused shares are therefore returned immediately, before
more are requested. `TenantShares.next_request` chooses the content of each request.

A tenant is an ID on a task, usually a customer. A tenant's limit is a cluster-wide *total*, of which each node holds a
*share*. `KeyService` is this node's access to the ledger, the state that Raft replicates. The flow thread dispatches
tasks, and so knows which tenants need a share.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from quorate.cluster.engine.dispatch.tenant_limits import TenantLimits, TenantShares
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.limits.held_shares import HeldShares
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService

POLL_S = 0.05  # while this node holds or wants a share
IDLE_POLL_S = 0.5
TURN_S = 2.0  # nodes take turns this long at a remainder that cannot be divided


class TenantLeases:
    """The `tenants` thread."""

    def __init__(self, flow: FlowThread, ledger: KeyService, *, failed: Callable[[BaseException], None]) -> None:
        self._flow, self._shares = flow, HeldShares(ledger)
        self._thread = WatchedThread("tenants", self._run, failed)
        self.start = self._thread.start

    def stop(self) -> None:
        self._thread.stopping.set()
        self._flow.tenants_changed.set()
        self._thread.stop()

    def _run(self) -> None:
        pause_s = IDLE_POLL_S
        while not self._thread.stopping.is_set():
            self._flow.tenants_changed.wait(pause_s)
            self._flow.tenants_changed.clear()
            while self._update_shares() and not self._thread.stopping.is_set():
                pass
            pause_s = POLL_S if self._shares.names() else IDLE_POLL_S

    def _update_shares(self) -> bool:
        """Update the shares once. Return True if the ledger answered a request, so there may be more to allot."""
        if not self._shares.is_leased():
            self._flow.allot_tenants(TenantLimits.stop)
            return False
        shares, turn = self._shares, int(time.time() / TURN_S)
        if not shares.resolve():
            return False
        # The arguments of `allot`. It runs while the flow thread is between two passes of its loop.
        state = shares.session, shares.own_share, shares.names(), shares.others, turn, time.monotonic()
        return self._request(self._flow.allot_tenants(lambda tenants: tenants.allot(*state)))

    def _request(self, allotted: TenantShares) -> bool:
        """Send the next request, if one is needed. Return whether one was sent and its result is known."""
        shares = self._shares
        if not shares.request(allotted.totals, allotted.next_request(shares.own_share, shares.others)):
            return False
        if shares.is_unresolved:  # a full ledger refuses every request until a name is given back
            self._thread.stopping.wait(POLL_S)
        return shares.resolve()
