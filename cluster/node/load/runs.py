"""Reports this node's task counts and run times by handler.

The components that do the work keep the counts. This module only reads them, every second and on request.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

from quorate.cluster.node.load.run_history import RunHistory, RunTotals
from quorate.cluster.values.views import HandlerRunsView, PeriodView, RunsView
from quorate.executor import Executor, HandlerRuns
from quorate.executor.internal_api import Histogram

HANDLERS_MAX = 200  # reported by name; each costs a metrics system about forty series
OTHERS = "(others)"


class NodeRuns:
    """Builds the `RunsView`.

    `submitted`, `retried` and `dead` (dead-lettered) return task counts by handler since the node started.
    """

    def __init__(
        self,
        node: str,
        executor: Executor,
        *,
        submitted: Callable[[], Mapping[str, int]],
        retried: Callable[[], Mapping[str, int]],
        dead: Callable[[], Mapping[str, int]],
    ) -> None:
        self._node, self._executor = node, executor
        self._submitted, self._retried, self._dead = submitted, retried, dead
        self._history = RunHistory()

    def sample(self) -> None:
        """Sample the totals if that is due. One thread calls this about once a second."""
        now_ms = int(time.time() * 1000)
        if self._history.is_due(now_ms):
            self._history.update(RunTotals.of(self._executor.runs().values()), now_ms)

    def view(self, after_ms: int) -> RunsView:
        """Return the totals by handler, and the counts for each short period of time that began after `after_ms`."""
        runs = self._executor.runs()
        totals = RunTotals.of(runs.values())
        return RunsView(
            node=self._node,
            handlers=self._by_handler(runs),
            periods=tuple(_period(begin_ms, one) for begin_ms, one in self._history.periods(totals, after_ms)),
        )

    def _by_handler(self, runs: Mapping[str, HandlerRuns]) -> tuple[HandlerRunsView, ...]:
        """Return the busiest handlers individually, and all others in one entry."""
        submitted, retried, dead = self._submitted(), self._retried(), self._dead()
        activity: Counter[str] = Counter({name: one.started for name, one in runs.items()})
        for counts in (submitted, retried, dead):
            activity.update(counts)
        named = {name for name, _ in activity.most_common(HANDLERS_MAX)}
        groups: dict[str, list[str]] = {}
        for name in sorted(activity):
            groups.setdefault(name if name in named else OTHERS, []).append(name)
        return tuple(
            _handler(
                label,
                RunTotals.of(runs[name] for name in names if name in runs),
                *(sum(counts.get(name, 0) for name in names) for counts in (submitted, retried, dead)),
            )
            for label, names in groups.items()
        )


def _handler(name: str, totals: RunTotals, submitted: int, retried: int, dead: int) -> HandlerRunsView:
    return HandlerRunsView(
        handler=name,
        submitted=submitted,
        started=totals.started,
        done=totals.done,
        failed=totals.failed,
        retried=retried,
        dead=dead,
        **_times(totals.runs, totals.waits),
    )


def _period(begin_ms: int, totals: RunTotals) -> PeriodView:
    return PeriodView(
        begin_ms=begin_ms,
        started=totals.started,
        done=totals.done,
        failed=totals.failed,
        **_times(totals.runs, totals.waits),
    )


def _times(runs: Histogram, waits: Histogram) -> dict[str, Any]:
    """Return the fields of a view for the histograms of run times and waiting times."""
    return {
        "run_counts": tuple(runs.counts),
        "run_sum_s": runs.sum_s,
        "wait_counts": tuple(waits.counts),
        "wait_sum_s": waits.sum_s,
    }
