"""Evaluates how a flood of long tasks affects short tasks, from the events that the handlers recorded.

A wait runs from the submit call to the start of the handler. The progress of long tasks includes fractions of running
tasks, so that windows of a few seconds can be compared.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from bench.harness.task_events import Event, EventRecord


@dataclass(frozen=True, slots=True, kw_only=True)
class Flood:
    """One run. Times in seconds since just before the flood was submitted."""

    shorts: Sequence[tuple[float, float]]  # (submit time, wait), ordered by submit time
    longs: Sequence[tuple[float, float | None]]  # (start, end), where the end is None if the task is unfinished
    longs_submitted: int
    not_started: int  # short tasks that never started; their wait is counted until the end of the run
    ended: float  # end of the run; later events are ignored

    def waits_s(self, since: float = 0.0) -> list[float]:
        """Return the sorted waits of the short tasks that were submitted at or after `since`."""
        return sorted(wait for submitted, wait in self.shorts if submitted >= since)

    @property
    def long_done_at(self) -> float | None:
        """When the last long task finished, or None if any is unfinished."""
        ends = [end for _, end in self.longs if end is not None]
        return max(ends) if ends and len(ends) >= self.longs_submitted else None


def read_flood(
    records: Iterable[EventRecord], *, shorts: Sequence[int], longs: int, began_ns: int, ended_ns: int
) -> Flood:
    """Build a run from the short tasks' submit times and the number of long tasks. Only first starts count."""
    # The time of each first event, by (event, task). A short task is identified by its submit time in ns, and a long
    # one by its sequence number.
    first: dict[tuple[Event, int], int] = {}
    for record in records:
        if record.at_ns <= ended_ns:
            first.setdefault((record.event, record.number), record.at_ns)

    def elapsed_s(at_ns: int) -> float:
        """Convert a monotonic time in ns to seconds since the start of the run."""
        return (at_ns - began_ns) / 1e9

    ends = {number: elapsed_s(at_ns) for (event, number), at_ns in first.items() if event is Event.LONG_ENDED}
    return Flood(
        shorts=[
            (elapsed_s(submitted_ns), (first.get((Event.SHORT_STARTED, submitted_ns), ended_ns) - submitted_ns) / 1e9)
            for submitted_ns in sorted(shorts)
        ],
        longs=sorted(
            (elapsed_s(at_ns), ends.get(number))
            for (event, number), at_ns in first.items()
            if event is Event.LONG_STARTED
        ),
        longs_submitted=longs,
        not_started=sum((Event.SHORT_STARTED, submitted_ns) not in first for submitted_ns in shorts),
        ended=elapsed_s(ended_ns),
    )


def long_work(flood: Flood, until: float, *, typical_s: float) -> float:
    """Return how many long tasks were completed by `until`, including fractions of those still running.

    An unfinished task is assumed to take the mean time of the finished ones, but at least `typical_s`.
    """
    durations = [end - start for start, end in flood.longs if end is not None]
    mean_s = max(typical_s, sum(durations) / len(durations) if durations else 0.0)
    work = 0.0
    for start, end in flood.longs:
        if end is not None and end <= until:
            work += 1.0
        elif start < until:
            expected_s = mean_s if end is None else max(mean_s, end - start)
            work += min(1.0, (until - start) / expected_s)
    return work


def throughput_kept(flood: Flood, alone: Flood, *, typical_s: float) -> float:
    """Return the long tasks' throughput in `flood` divided by that in `alone`, a run without short tasks.

    Only the period in which both runs had long tasks left is compared.
    """
    ends = [flood.ended, alone.ended, flood.long_done_at, alone.long_done_at]
    until = min(end for end in ends if end is not None)
    return long_work(flood, until, typical_s=typical_s) / long_work(alone, until, typical_s=typical_s)
