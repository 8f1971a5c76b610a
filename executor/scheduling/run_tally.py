"""Cumulative run counts and histograms by handler, for metrics and charts (core).

Counting is done per batch, because an empty task costs only a few microseconds in total. Runners measure only some runs
of very short handlers, so each sample also represents the unmeasured runs before it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorate.executor.handlers.guarantee import checked_handler
from quorate.executor.histogram import Histogram
from quorate.executor.task import HandlerRuns, Sample


class _Handler:
    __slots__ = ("done", "failed", "runs", "started", "unmeasured", "waits")

    def __init__(self) -> None:
        self.started = self.done = self.failed = self.unmeasured = 0
        self.runs, self.waits = Histogram(), Histogram()


class RunTally:
    """Counts runs by handler. `counts` omits checks."""

    def __init__(self) -> None:
        self._handlers: dict[str, _Handler] = {}

    def sent(self, handler: str, count: int, wait_s: float | None) -> None:
        """Count tasks that were sent to a runner. `wait_s` is the time since the oldest was stored, if known."""
        one = self._of(handler)
        one.started += count
        if wait_s is not None:
            one.waits.add(max(0.0, wait_s), count)

    def returned(self, handler: str, count: int) -> None:
        """Subtract tasks that were sent but never started."""
        self._of(handler).started -= count

    def ran(self, handler: str, samples: Sequence[Sample], count: int) -> None:
        """Record the run times of `count` finished runs, whatever their outcome."""
        one = self._of(handler)
        one.unmeasured += count
        if samples:
            each, rest = divmod(one.unmeasured, len(samples))
            for number, sample in enumerate(samples):
                if times := each + (number < rest):
                    one.runs.add(sample.wall_s, times)
            one.unmeasured = 0

    def done(self, handler: str, count: int) -> None:
        self._of(handler).done += count

    def failed(self, handler: str, count: int = 1) -> None:
        """Count runs that raised an exception, timed out or lost their process."""
        self._of(handler).failed += count

    def counts(self) -> Mapping[str, HandlerRuns]:
        return {
            name: HandlerRuns(
                started=one.started, done=one.done, failed=one.failed, runs=one.runs.copy(), waits=one.waits.copy()
            )
            for name, one in self._handlers.items()
            if checked_handler(name) is None
        }

    def _of(self, handler: str) -> _Handler:
        found = self._handlers.get(handler)
        if found is None:
            found = self._handlers[handler] = _Handler()
        return found
