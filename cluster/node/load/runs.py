"""Reports this node's task counts and run times by handler.

The components that do the work keep the counts. This module only reads them, every second and on request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.load.run_history import RunHistory, RunTotals
from quorate.cluster.values.views import HandlerRunsView, PeriodView, RunsView
from quorate.executor import HandlerRuns

HANDLERS_MAX = 200  # reported by name; each costs a metrics system about forty series
OTHERS = "(others)"


class NodeRuns:
    """Builds the `RunsView`.

    `runs`, `submitted`, `retried` and `dead` (dead-lettered) return counts by handler since the node started.
    """

    def __init__(
        self,
        node: str,
        runs: Callable[[], Mapping[str, HandlerRuns]],
        submitted: Callable[[], Mapping[str, int]],
        retried: Callable[[], Mapping[str, int]],
        dead: Callable[[], Mapping[str, int]],
    ) -> None:
        self._node = node
        self._runs = runs
        self._submitted = submitted
        self._retried = retried
        self._dead = dead
        self._history = RunHistory()

    def sample(self) -> None:
        """Sample the totals if that is due. One thread calls this about once a second."""
        now_ms = wall_clock_ms()
        if self._history.is_due(now_ms):
            self._history.update(RunTotals.of(self._runs().values()), now_ms)

    def view(self, after_ms: int) -> RunsView:
        """Return the totals by handler, and the counts for each short period of time that began after `after_ms`."""
        runs = self._runs()
        periods = self._history.periods(RunTotals.of(runs.values()), after_ms)
        return RunsView(
            node=self._node,
            handlers=self._by_handler(runs),
            periods=tuple(PeriodView(begin_ms=begin_ms, **_view_fields(one)) for begin_ms, one in periods),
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
    return HandlerRunsView(handler=name, submitted=submitted, retried=retried, dead=dead, **_view_fields(totals))


def _view_fields(totals: RunTotals) -> dict[str, Any]:
    """Return the fields that `HandlerRunsView` and `PeriodView` have in common."""
    return {
        "started": totals.started,
        "done": totals.done,
        "failed": totals.failed,
        "run_counts": tuple(totals.runs.counts),
        "run_sum_s": totals.runs.sum_s,
        "wait_counts": tuple(totals.waits.counts),
        "wait_sum_s": totals.waits.sum_s,
    }
