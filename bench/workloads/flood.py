"""Evaluates how a flood of long tasks affects short tasks, from the events that the handlers recorded.

`read_flood` turns the events of one run into a `Flood`, which answers two questions:

- How long did the short tasks wait, from the submit call to the start of the handler? See `Flood.waits_s`.
- How much did the short tasks slow down the long ones? See `throughput_kept`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from bench.harness.task_events import Event, EventRecord


@dataclass(frozen=True, slots=True, kw_only=True)
class Flood:
    """The short and long tasks of one run. Times are in seconds since just before the flood was submitted."""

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
    """Build a `Flood` from recorded events. If a task started more than once, only its first start counts.

    `shorts` has the submit time of each short task in ns, and `longs` is the number of long tasks submitted.
    """
    # When each (event, task) first occurred. A short task is identified by its submit time, and a long task by its
    # sequence number.
    first_ns: dict[tuple[Event, int], int] = {}
    for record in records:
        if record.at_ns <= ended_ns:
            first_ns.setdefault((record.event, record.number), record.at_ns)

    def elapsed_s(at_ns: int) -> float:
        """Convert a monotonic time in ns to seconds since the start of the run."""
        return (at_ns - began_ns) / 1e9

    def wait_s(submitted_ns: int) -> float:
        started_ns = first_ns.get((Event.SHORT_STARTED, submitted_ns), ended_ns)
        return (started_ns - submitted_ns) / 1e9

    def times_by_task(wanted: Event) -> dict[int, float]:
        return {number: elapsed_s(at_ns) for (event, number), at_ns in first_ns.items() if event is wanted}

    long_ends = times_by_task(Event.LONG_ENDED)
    long_starts = times_by_task(Event.LONG_STARTED)
    return Flood(
        shorts=[(elapsed_s(submitted_ns), wait_s(submitted_ns)) for submitted_ns in sorted(shorts)],
        longs=sorted((start, long_ends.get(number)) for number, start in long_starts.items()),
        longs_submitted=longs,
        not_started=sum((Event.SHORT_STARTED, submitted_ns) not in first_ns for submitted_ns in shorts),
        ended=elapsed_s(ended_ns),
    )


def long_work(flood: Flood, until: float, *, typical_s: float) -> float:
    """Return the number of long tasks completed by `until`, where a task that is halfway done counts as 0.5.

    Counting fractions makes periods of a few seconds comparable. A task that is running at `until` is assumed to take
    the longest of three times: `typical_s`, the mean of the finished tasks, and its own duration if that is known.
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
