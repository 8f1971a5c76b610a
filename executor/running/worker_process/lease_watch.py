"""Ends the worker process if a task runs past the end of its lease.

The node keeps renewing the expiry time of its lease in the slot table. If the node is suspended or partitioned, the
renewals stop, and the process exits before another node can take the task over.

The watch has its own thread, because the thread that talks to the node may be blocked on a socket that a suspended node
does not read. It starts with the first task that has a lease. If C code holds the GIL and blocks this thread too, the
worker's parent process (the fork server) kills it.
"""

from __future__ import annotations

import os
import threading
import time

from quorate.executor.running.ipc.slot_table import SlotTable
from quorate.executor.running.worker_process.calls import LeaseNotHeld

LEASE_CHECK_S = 0.2  # a lease counts as expired one second early, and this interval must be far shorter
LEASE_EXPIRED_EXIT_CODE = 72


class LeaseWatch:
    """Watches the leases of running tasks. Any thread can call `enter` before a handler and `leave` after it."""

    def __init__(self, table: SlotTable) -> None:
        self._table = table
        self._lock = threading.Lock()
        self._is_watching = False

    def enter(self, row: int, lease: int) -> None:
        """Register the task's lease immediately before its handler starts, or raise `LeaseNotHeld`."""
        if not self._is_watching:
            self._start()
        if self._table.has_lease(lease, time.monotonic()):
            self._table.leases[row] = lease  # the watch sees the task only from here on, so check again
            if self._table.has_lease(lease, time.monotonic()):
                return
            self._table.leases[row] = 0
        raise LeaseNotHeld(f"the task did not start, because its lease {lease} had expired or was no longer held")

    def leave(self, row: int) -> None:
        """Unregister the lease after the handler in this row has ended."""
        self._table.leases[row] = 0

    def _start(self) -> None:
        with self._lock:
            if not self._is_watching:
                threading.Thread(target=self._watch, name="leases", daemon=True).start()
                self._is_watching = True

    def _watch(self) -> None:
        while True:
            time.sleep(LEASE_CHECK_S)
            if self._table.has_expired_lease(time.monotonic()):
                self._table.record_lease_kill()
                os._exit(LEASE_EXPIRED_EXIT_CODE)
