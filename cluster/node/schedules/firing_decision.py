"""Decides which of a schedule's due fire times create a task, and which are skipped.

A *fire time* is a time at which a schedule should run. Once it is due, the Raft leader calls `decide`, which either
skips it or turns it into a *firing*. A firing creates one task, and is *open* until that task is stored in Kafka.
`ScheduleState.decided_through_ms` records progress: every fire time up to it has been fired or skipped.

The *misfire* policy applies when the oldest undecided fire time is *missed*, that is, overdue by more than `LATE_MS`.
A shorter delay is normal, because a leader change takes seconds. Once the policy applies, it covers all due fire times:

- `ALL` fires each of them, up to the limit of `OPEN_MAX` open firings.
- `ONCE` fires only the newest.
- `SKIP` fires only the newest, and only if that one is not missed too.

The *overlap* policy applies while the schedule's previous task is unfinished:

- `ALLOW` fires regardless.
- `SKIP` skips the fire time.
- `QUEUE` fires, but the firing stays open until the previous task has finished (see `storable`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from itertools import takewhile

from quorate.cluster.node.schedules.fire_times import FireTimes
from quorate.cluster.node.schedules.schedule_state import OPEN_MAX, Firing, ScheduleState, Skipped, is_running
from quorate.cluster.values.schedule import Misfire, Overlap, Schedule

LATE_MS = 60_000  # long enough for several elections, or a restart of all nodes


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """The outcome for every fire time that was due.

    Attributes:
        through_ms: The newest fire time that this decision covers.
        times: The fire times to fire.
        skipped: The range of fire times to skip, if any. They are all older than `times`.
    """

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
    first = None if state.is_paused else next(times.after(state.decided_through_ms), None)
    return None if first is None else first + jitter_ms(state.schedule, first)


def decide(state: ScheduleState, times: FireTimes, now_ms: int, is_executed: Callable[[int], bool]) -> Decision | None:
    """Apply the misfire and overlap policies to the due fire times. Return None if none is due.

    `times` computes the schedule's fire times. `is_executed(key)` returns whether the task with that ID has finished.
    """
    schedule = state.schedule
    oldest_ms = next(times.after(state.decided_through_ms), None)
    if state.is_paused or oldest_ms is None or oldest_ms + jitter_ms(schedule, oldest_ms) > now_ms:
        return None
    is_oldest_missed = now_ms - oldest_ms - jitter_ms(schedule, oldest_ms) > LATE_MS
    would_overlap = schedule.overlap == Overlap.SKIP and is_running(state, is_executed)
    capacity = OPEN_MAX - len(state.open)
    # Decide how many of the newest due times may fire, and the reason for skipping the older ones.
    if is_oldest_missed and schedule.misfire != Misfire.ALL:
        count, why = 1, "misfire"
    elif schedule.overlap == Overlap.SKIP:
        count, why = 1, "overlap"  # several firings would run concurrently
    else:
        count, why = max(1, capacity), "full"  # more firings would exceed `OPEN_MAX`
    due = _newest_due(state, times, now_ms, count)
    through_ms = due[-1]
    is_newest_missed = now_ms - through_ms - jitter_ms(schedule, through_ms) > LATE_MS
    if would_overlap or capacity < 1 or (schedule.misfire == Misfire.SKIP and is_newest_missed):
        due = []  # skip them all
        why = "overlap" if would_overlap else why
    skip_before_ms = due[0] if due else through_ms + 1
    skipped = Skipped(oldest_ms, skip_before_ms, why) if oldest_ms < skip_before_ms else None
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
    # Fire times up to `certain_ms` are due even with the maximum jitter. Later ones must be checked one by one.
    certain_ms = max(state.decided_through_ms, now_ms - state.schedule.jitter_ms)
    older = times.newest(state.decided_through_ms, certain_ms, count) if certain_ms > state.decided_through_ms else []
    newer = takewhile(lambda time_ms: time_ms + jitter_ms(state.schedule, time_ms) <= now_ms, times.after(certain_ms))
    return [*older, *newer][-count:]
