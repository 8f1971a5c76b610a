"""Runs the thread that obtains this node's shares of the per-tenant concurrency limits.

An operator can limit how many tasks a tenant, usually a customer, runs concurrently in the whole cluster. The nodes
divide that limit into *shares*: with a limit of 10, one node might hold 6 and another 4. The shares are recorded in the
*ledger*, the state that Raft replicates, and are valid only while the node renews its lease there.

Only the *flow thread*, which dispatches tasks, knows which tenants need a share, but it does not wait for the ledger.
The thread in this module does that instead. It repeats two steps:

1. Call `TenantLimits.allot` with the current shares. That sets how many tasks each tenant may run on this node, and
   returns the shares that the node should hold.
2. Request those shares from the ledger.

The ledger tracks at most a thousand limits, so unused shares are returned immediately, before more are requested.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Protocol

from quorate.cluster.node.limits.held_shares import HeldShares
from quorate.cluster.node.limits.tenant_limits import TenantLimits, TenantShares, subjects_allowed
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService

POLL_S = 0.05  # the interval between updates while this node holds or wants a share
IDLE_POLL_S = 0.5
# If a limit does not divide evenly, such as 10 among 3 nodes, the remainder passes to other nodes at this interval.
TURN_S = 2.0


class TenantDispatch(Protocol):
    """The part of `FlowThread` that applies the shares."""

    tenants_changed: threading.Event

    def allot_tenants(self, allot: Callable[[TenantLimits], TenantShares]) -> TenantShares: ...


class TenantLeases:
    """Keeps this node's shares up to date from `start` until `stop`. `failed` is called if the thread raises."""

    def __init__(self, flow: TenantDispatch, ledger: KeyService, *, failed: Callable[[BaseException], None]) -> None:
        self._flow, self._ledger, self._shares = flow, ledger, HeldShares(ledger)
        self._thread = WatchedThread("tenants", self._run, failed)
        self.start = self._thread.start

    def stop(self) -> None:
        self._thread.stopping.set()
        self._flow.tenants_changed.set()  # wakes the thread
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
        """Update the shares once. Return True if the ledger answered a request, as another may then be needed."""
        if not self._shares.is_leased():
            # The lease is ending, so other nodes may soon get these shares. Set all tenants' local limits to 0.
            self._flow.allot_tenants(TenantLimits.stop)
            return False
        shares = self._shares
        rotation = int(time.time() / TURN_S)  # decides which nodes get a remainder
        if not shares.resolve():  # the result of the previous request is still unknown
            return False
        session = shares.session  # this node's registration in the ledger, to which its shares belong
        limit_names = shares.names()  # the limits of which this node holds or wants a share
        nodes = sum(each.open for each in self._ledger.sessions())
        allowed = subjects_allowed(len(limit_names), self._ledger.shared_totals(), max(1, nodes))
        now = time.monotonic()
        # `allot_tenants` calls the function while the flow thread is between two passes of its loop.
        desired_shares = self._flow.allot_tenants(
            lambda tenants: tenants.allot(session, shares.own_share, limit_names, shares.others, rotation, now, allowed)
        )
        return self._request(desired_shares)

    def _request(self, allotted: TenantShares) -> bool:
        """Request the next batch of the `allotted` shares. Return whether one was sent and its result is known."""
        shares = self._shares
        changes = allotted.next_request(shares.own_share, shares.others)
        was_sent = shares.request(allotted.totals, changes)
        if not was_sent:
            return False
        if shares.is_unresolved:
            # The request was refused or not answered. Pause, because a full ledger keeps refusing until it has room.
            self._thread.stopping.wait(POLL_S)
        return shares.resolve()
