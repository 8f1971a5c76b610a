"""Keeps a node's run counts and durations for the last hour, in short periods.

The caller periodically passes in the totals since the node started, and the history stores their differences.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from quorate.executor import HandlerRuns
from quorate.executor.internal_api import Histogram

PERIOD_MS = 20_000
PERIODS_KEPT = 180  # an hour


@dataclass(frozen=True, slots=True, kw_only=True)
class RunTotals:
    """Run counts, with histograms of the run times (`runs`) and of the waits before a start (`waits`)."""

    started: int = 0
    done: int = 0
    failed: int = 0
    runs: Histogram = field(default_factory=Histogram)
    waits: Histogram = field(default_factory=Histogram)

    @classmethod
    def of(cls, handlers: Iterable[HandlerRuns]) -> RunTotals:
        """Return the sum over all handlers."""
        per_handler = list(handlers)
        runs, waits = Histogram(), Histogram()
        for one in per_handler:
            runs.include(one.runs)
            waits.include(one.waits)
        return cls(
            started=sum(one.started for one in per_handler),
            done=sum(one.done for one in per_handler),
            failed=sum(one.failed for one in per_handler),
            runs=runs,
            waits=waits,
        )

    def since(self, before: RunTotals) -> RunTotals:
        """Return what has been added since the earlier totals `before`."""
        return RunTotals(
            started=max(0, self.started - before.started),
            done=max(0, self.done - before.done),
            failed=max(0, self.failed - before.failed),
            runs=self.runs.since(before.runs),
            waits=self.waits.since(before.waits),
        )


class RunHistory:
    """The recent periods. One thread calls `update`, and other threads may read.

    Periods start at multiples of `PERIOD_MS`, so that those of all nodes can be summed.
    """

    def __init__(self) -> None:
        self._ended: deque[tuple[int, RunTotals]] = deque(maxlen=PERIODS_KEPT)
        self._begin_ms, self._before = 0, RunTotals()  # the start of the open period, and the totals at that time

    def is_due(self, now_ms: int) -> bool:
        """Return whether a new period has started, so that `update` should be called."""
        return now_ms // PERIOD_MS * PERIOD_MS != self._begin_ms

    def update(self, totals: RunTotals, now_ms: int) -> None:
        """Close the current period if a new one has started."""
        if not self.is_due(now_ms):
            return
        if self._begin_ms:
            self._ended.append((self._begin_ms, totals.since(self._before)))
        self._begin_ms, self._before = now_ms // PERIOD_MS * PERIOD_MS, totals

    def periods(self, totals: RunTotals, after_ms: int) -> list[tuple[int, RunTotals]]:
        """Return the start and totals of each period that started after `after_ms`. The last one is still open."""
        found = [*self._ended, (self._begin_ms, totals.since(self._before))]
        return [(begin_ms, content) for begin_ms, content in found if begin_ms > after_ms]
