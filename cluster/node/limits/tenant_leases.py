"""Leases this node's shares of per-tenant limits from the ledger while tasks run or are about to (shell).

The ledger holds at most a thousand names of shared totals. Unused shares are therefore returned immediately, before
more are requested. `TenantShares.next_request` chooses the content of each request.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from quorate.cluster.engine.dispatch.tenant_limits import TenantLimits, TenantShares
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.limits.held_shares import HeldShares
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService

LOOK_S = 0.05  # while this node holds or wants a share
REST_S = 0.5
TURN_S = 2.0  # nodes take turns this long at a remainder that cannot be divided


class TenantLeases:
    def __init__(self, flow: FlowThread, keys: KeyService, *, failed: Callable[[BaseException], None]) -> None:
        self._flow, self._held = flow, HeldShares(keys)
        self._thread = WatchedThread("tenants", self._run, failed)
        self.start = self._thread.start

    def stop(self) -> None:
        self._thread.stopping.set()
        self._flow.tenant_news.set()
        self._thread.stop()

    def _run(self) -> None:
        rest_s = REST_S
        while not self._thread.stopping.is_set():
            self._flow.tenant_news.wait(rest_s)
            self._flow.tenant_news.clear()
            while self._look() and not self._thread.stopping.is_set():
                pass
            rest_s = LOOK_S if self._held.names() else REST_S

    def _look(self) -> bool:
        """Update the shares once. Return True if the ledger answered a request, so there may be more to allot."""
        if not self._held.is_leased():
            self._flow.allot_tenants(TenantLimits.stop)
            return False
        held, turn = self._held, int(time.time() / TURN_S)
        if not held.is_known():
            return False
        state = held.session, held.mine, held.names(), held.others, turn, time.monotonic()
        return self._ask(self._flow.allot_tenants(lambda tenants: tenants.allot(*state)))

    def _ask(self, allotted: TenantShares) -> bool:
        held = self._held
        if not held.ask(allotted.totals, allotted.next_request(held.mine, held.others)):
            return False
        if held.is_unsettled:  # a full ledger refuses every request until a name is given back
            self._thread.stopping.wait(LOOK_S)
        return held.is_known()
