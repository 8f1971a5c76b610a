"""How many tasks of each handler this node took, ran and lost, and how long they took (shell: it reads the clock).

Those who do the work count it by batch. What is here only reads the counts: every second, or when somebody asks.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

from quorate.cluster.engine.load.run_history import RunHistory, RunTotals
from quorate.cluster.values.views import HandlerRunsView, PeriodView, RunsView
from quorate.executor import Executor, HandlerRuns
from quorate.executor.histogram import Histogram

HANDLERS_MAX = 200  # told apart; a metrics system keeps forty numbers of each
OTHERS = "(others)"


class NodeRuns:
    """`submitted`, `retried` and `dead`: by handler, since the start."""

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

    def look(self) -> None:
        """About once a second, by one thread."""
        now_ms = int(time.time() * 1000)
        if self._history.is_due(now_ms):
            self._history.look(RunTotals.of(self._executor.runs().values()), now_ms)

    def view(self, after_ms: int) -> RunsView:
        """With the periods that began later than `after_ms`."""
        ran = self._executor.runs()
        totals = RunTotals.of(ran.values())
        return RunsView(
            node=self._node,
            handlers=self._by_handler(ran),
            periods=tuple(_period(begin_ms, one) for begin_ms, one in self._history.periods(totals, after_ms)),
        )

    def _by_handler(self, ran: Mapping[str, HandlerRuns]) -> tuple[HandlerRunsView, ...]:
        """The busiest by their names, all others together."""
        submitted, retried, dead = self._submitted(), self._retried(), self._dead()
        busy: Counter[str] = Counter({name: one.started for name, one in ran.items()})
        for counts in (submitted, retried, dead):
            busy.update(counts)
        named = {name for name, _ in busy.most_common(HANDLERS_MAX)}
        parts: dict[str, list[str]] = {}
        for name in sorted(busy):
            parts.setdefault(name if name in named else OTHERS, []).append(name)
        return tuple(
            _handler(
                shown,
                RunTotals.of(ran[name] for name in names if name in ran),
                *(sum(counts.get(name, 0) for name in names) for counts in (submitted, retried, dead)),
            )
            for shown, names in parts.items()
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
    return {
        "run_counts": tuple(runs.counts),
        "run_sum_s": runs.sum_s,
        "wait_counts": tuple(waits.counts),
        "wait_sum_s": waits.sum_s,
    }
