"""Cumulative run counts and histograms by handler, for metrics and charts.

Counting is done per batch, because an empty task costs only a few microseconds in total. Workers measure only some runs
of very short handlers, so each sample also represents the unmeasured runs before it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from quorate.executor.handlers.guarantee import checked_handler
from quorate.executor.values.histogram import Histogram
from quorate.executor.values.stats import HandlerRuns
from quorate.executor.values.task import Sample


class _HandlerCounts:
    __slots__ = ("done", "failed", "runs", "started", "unmeasured", "waits")

    def __init__(self) -> None:
        self.started = self.done = self.failed = self.unmeasured = 0
        self.runs, self.waits = Histogram(), Histogram()  # run times, and waits until a task is sent to a worker


class RunTally:
    """Counts runs by handler."""

    def __init__(self) -> None:
        self._handlers: defaultdict[str, _HandlerCounts] = defaultdict(_HandlerCounts)

    def sent(self, handler: str, count: int, wait_s: float | None) -> None:
        """Count tasks that were sent to a worker. `wait_s` is the time since the oldest was stored, if known."""
        counts = self._handlers[handler]
        counts.started += count
        if wait_s is not None:
            counts.waits.add(max(0.0, wait_s), count)

    def returned(self, handler: str, count: int) -> None:
        """Subtract tasks that were sent but never started."""
        self._handlers[handler].started -= count

    def ran(self, handler: str, samples: Sequence[Sample], count: int) -> None:
        """Record the run times of `count` finished runs, whatever their outcome."""
        counts = self._handlers[handler]
        counts.unmeasured += count
        if samples:
            # Spread all runs since the last sample evenly over the samples. The first `remainder` get one more.
            per_sample, remainder = divmod(counts.unmeasured, len(samples))
            for number, sample in enumerate(samples):
                if weight := per_sample + (number < remainder):
                    counts.runs.add(sample.wall_s, weight)
            counts.unmeasured = 0

    def done(self, handler: str, count: int) -> None:
        self._handlers[handler].done += count

    def failed(self, handler: str, count: int = 1) -> None:
        """Count runs that raised an exception, timed out or lost their process."""
        self._handlers[handler].failed += count

    def counts(self) -> Mapping[str, HandlerRuns]:
        """Return a copy of each handler's counts. Checks, which only verify a task's effect, are left out."""
        return {
            name: HandlerRuns(
                started=counts.started,
                done=counts.done,
                failed=counts.failed,
                runs=counts.runs.copy(),
                waits=counts.waits.copy(),
            )
            for name, counts in self._handlers.items()
            if checked_handler(name) is None
        }
