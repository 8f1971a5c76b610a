"""Indexes the delay tiers in the background when they hold too many tasks to scan during a status query."""

from __future__ import annotations

from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.watched_thread import Failed, OnDemandThread

DELAYED_MIN = 150_000
PAUSE_S = 0.05  # lets waiting lookups run


class DelayIndexer:
    def __init__(self, lookup: DelayLookup, failed: Failed) -> None:
        self._lookup = lookup
        self._thread = OnDemandThread("delay-index", self._run, failed)
        self.start = self._thread.start
        self.stop = self._thread.stop

    def start_if_needed(self, delayed: int) -> None:
        """Call this about once a second, with the number of delayed tasks."""
        if delayed >= DELAYED_MIN:
            self._thread.start()

    def _run(self) -> None:
        while not self._thread.stopping.wait(PAUSE_S) and not self._lookup.index_new_records():
            pass
