"""Decides which past fire times are fired or skipped, and which firings may be stored now.

A *firing* is one occurrence of a schedule, which creates one task. The Raft leader decides on each fire time. A firing
is then *open* until its task is stored in Kafka. The *misfire* policy says what to do with missed fire times, and the
*overlap* policy what to do while the previous task is unfinished. `is_executed(key)` says whether the task with that ID
has finished.

A fire time is *late* while it waits for a leader or for Kafka, and *missed* after `LATE_MS`. The misfire policy does
not apply to late fire times, because a leader change takes seconds. Once one fire time is missed, the policy applies to
all past fire times together.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from itertools import takewhile

from quorate.cluster.engine.schedules.fire_times import FireTimes
from quorate.cluster.engine.schedules.schedule_state import OPEN_MAX, Firing, ScheduleState, Skipped, is_running
from quorate.cluster.values.schedule import Misfire, Overlap, Schedule

LATE_MS = 60_000  # long enough for several elections, or a restart of all nodes


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """The decision on all fire times up to `through_ms`: `times` are fired, and the earlier ones are `skipped`."""

    through_ms: int
    times: Sequence[int]
    skipped: Skipped | None


def fire_times_of(state: ScheduleState) -> FireTimes:
    """Return a schedule's fire times. Raises `ScheduleError` if this node cannot compute them; another node might."""
    schedule = state.schedule
    return FireTimes(
        cron=schedule.cron,
        every_ms=schedule.every_ms,
        at_ms=schedule.at_ms,
        zone=schedule.zone,
        added_ms=state.added_ms,
    )


def jitter_ms(schedule: Schedule, time_ms: int) -> int:
    """Return the delay of the firing at `time_ms`. It is a hash, so that every leader computes the same delay."""
    if not schedule.jitter_ms:
        return 0
    seed = blake2b(f"{time_ms} {schedule.name}".encode(), digest_size=8).digest()
    return int.from_bytes(seed, "big") % (schedule.jitter_ms + 1)


def due_ms(state: ScheduleState, times: FireTimes) -> int | None:
    """Return when the next firing is due, or None if the schedule is paused or has no more fire times."""
    first = None if state.is_paused else next(times.after(state.decided_ms), None)
    return None if first is None else first + jitter_ms(state.schedule, first)


def decide(state: ScheduleState, times: FireTimes, now_ms: int, is_executed: Callable[[int], bool]) -> Decision | None:
    """Apply the misfire and overlap policies to the due fire times. Return None if none is due."""
    schedule = state.schedule
    first = next(times.after(state.decided_ms), None)
    if state.is_paused or first is None or first + jitter_ms(schedule, first) > now_ms:
        return None
    is_missed = now_ms - first - jitter_ms(schedule, first) > LATE_MS
    is_busy = schedule.overlap == Overlap.SKIP and is_running(state, is_executed)
    capacity = OPEN_MAX - len(state.open)
    # Decide how many of the newest due times may fire, and the reason for skipping the older ones.
    if is_missed and schedule.misfire != Misfire.ALL:
        count, why = 1, "misfire"
    elif schedule.overlap == Overlap.SKIP:
        count, why = 1, "overlap"  # several firings would run concurrently
    else:
        count, why = max(1, capacity), "full"
    due = _newest_due(state, times, now_ms, count)
    through_ms = due[-1]
    is_too_late = now_ms - through_ms - jitter_ms(schedule, through_ms) > LATE_MS
    if is_busy or capacity < 1 or (schedule.misfire == Misfire.SKIP and is_too_late):
        due = []  # skip them all
        why = "overlap" if is_busy else why
    before_ms = due[0] if due else through_ms + 1
    skipped = Skipped(first, before_ms, why) if first < before_ms else None
    return Decision(through_ms=through_ms, times=due, skipped=skipped)


def storable(state: ScheduleState, is_executed: Callable[[int], bool]) -> Sequence[Firing]:
    """Return the open firings that the overlap policy allows to be written to Kafka now."""
    if state.schedule.overlap != Overlap.QUEUE:
        return state.open
    if state.last is not None and not is_executed(state.last.key):
        return ()
    return state.open[:1]


def _newest_due(state: ScheduleState, times: FireTimes, now_ms: int, count: int) -> list[int]:
    """Return the last `count` undecided fire times that are due.

    With jitter, a later fire time can be due before an earlier one. It then waits for the earlier one.
    """
    # Fire times up to `certain_ms` are due whatever their jitter.
    certain_ms = max(state.decided_ms, now_ms - state.schedule.jitter_ms)
    certain = times.newest(state.decided_ms, certain_ms, count) if certain_ms > state.decided_ms else []
    more = takewhile(lambda time_ms: time_ms + jitter_ms(state.schedule, time_ms) <= now_ms, times.after(certain_ms))
    return [*certain, *more][-count:]
