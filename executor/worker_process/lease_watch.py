"""A task with a lease runs in this process only while the node holds that lease. If it runs longer, the whole process is ended (shell).

The node writes the lease and the time of its end into the shared table, again and again. A node that is stopped or cut off writes no more,
so the time passes and the process ends before another node may take the task over. The watch is a thread of its own that waits for nothing
but its clock, as the side thread may be stuck in a socket that the stopped node does not read. It starts with the first task that has a
lease, so a process without any pays nothing. A handler that holds the interpreter in C code holds this thread too: then the fork server
ends the process.
"""

from __future__ import annotations

import os
import threading
import time

from quorate.executor.ipc.slot_table import SlotTable
from quorate.executor.worker_process.calls import LeaseNotHeld

LOOK_S = 0.2  # far below the margin
OUTLIVED_EXIT_CODE = 72


class LeaseWatch:
    """Any thread may enter a row, and leaves it when the handler has ended."""

    def __init__(self, table: SlotTable) -> None:
        self._table = table
        self._lock = threading.Lock()
        self._is_watching = False

    def enter(self, row: int, lease: int) -> None:
        """Last of all before the handler of a task of this lease begins; raises LeaseNotHeld when it must not."""
        if not self._is_watching:
            self._start()
        if self._table.holds(lease, time.monotonic()):
            self._table.leases[row] = lease  # from here on the watch sees it, so look again after it
            if self._table.holds(lease, time.monotonic()):
                return
            self._table.leases[row] = 0
        raise LeaseNotHeld(f"the task did not start, because its lease {lease} had expired or was no longer held")

    def leave(self, row: int) -> None:
        """Nothing of the task runs in this row any more."""
        self._table.leases[row] = 0

    def _start(self) -> None:
        with self._lock:
            if not self._is_watching:
                threading.Thread(target=self._watch, name="leases", daemon=True).start()
                self._is_watching = True

    def _watch(self) -> None:
        while True:
            time.sleep(LOOK_S)
            if self._table.outlives(time.monotonic()):
                self._table.note_outlived()
                os._exit(OUTLIVED_EXIT_CODE)
