"""Lists the steps of the review, which forgets outdated state, plans the sweeps, and counts the tasks."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from quorate.cluster.node.dispatch.dispatch_parts import DispatchParts
from quorate.cluster.node.dispatch.review.pacing import Pacing
from quorate.cluster.node.dispatch.review.summary import summarize
from quorate.cluster.values.log.queues import IndexSummary, QueueId


class Review:
    """A review may span several turns, so each step uses the arguments of the latest `advance`.

    Attributes:
        summary: The numbers of unfinished tasks, as of the last review. Any thread may read it.
    """

    def __init__(self, parts: DispatchParts) -> None:
        self.summary = IndexSummary()
        self._parts = parts
        self._pacing = Pacing(self._steps)
        self._rules = parts.node.rules
        self._now = 0.0
        self._wall_ms = 0
        self._is_connected = False

    @property
    def is_under_way(self) -> bool:
        return self._pacing.is_under_way

    def advance(self, now: float, wall_ms: int, *, is_connected: bool) -> None:
        """Continue the review, or start one if it is due or an operator has changed a pause, purge, rename or limit."""
        self._now = now
        self._wall_ms = wall_ms
        self._is_connected = is_connected
        if (rules := self._parts.node.rules) is not self._rules:
            self._rules = rules
            self._pacing.request()
        self._pacing.advance(now)

    def _steps(self) -> Iterator[int]:
        parts = self._parts
        yield from parts.dependents.review()
        yield from parts.own.review(self._wall_ms)
        parts.shortlist.prune()
        if self._is_connected:
            yield from parts.sweep.plan(self._now, self._wall_ms)
        yield from self._update_summary()

    def _update_summary(self) -> Iterator[int]:
        parts = self._parts
        summary = yield from summarize(parts.index, parts.parked, parts.ordering)
        cached_bytes = summary.cached_bytes + parts.dependents.cached_bytes
        other_queues = [*map(QueueId, parts.own.in_flight.handlers()), *parts.own.incoming.offered_queues()]
        reasons = yield from parts.own.reason_counts.count(summary, parts.own.claimed.counts(), other_queues)
        self.summary = replace(summary, cached_bytes=cached_bytes, reasons=reasons)
        parts.counters["parked_waiting"] = sum(count.parked for count in summary.counts)
