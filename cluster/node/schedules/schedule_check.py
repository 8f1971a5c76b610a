"""Validates and normalizes a schedule."""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.node.schedules.fire_times import FireTimes, ScheduleError
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.guarantees import parse_guarantee
from quorate.cluster.values.log.topics import PRIORITIES
from quorate.cluster.values.schedule import Misfire, Overlap, Schedule
from quorate.cluster.values.tags import why_invalid_tags

NAME_CHARACTERS_MAX = 200
ARGUMENTS_BYTES_MAX = 4_000  # every node keeps them in memory, and they are part of the Raft log
# The shortest and longest interval. Each run costs two Raft entries, so more frequent work should loop in a handler.
EVERY_MS = (1000, 366 * 86_400_000)
JITTER_MS_MAX = 86_400_000
TIME_MS_MAX = 253_000_000_000_000  # in the year 9987; `datetime` ends with 9999


def checked(schedule: Schedule) -> Schedule:
    """Return the schedule in normal form, so that equivalent schedules are equal. Raises `Refused` if it is invalid."""
    name = schedule.name
    schedule = replace(
        schedule,
        priority=schedule.priority or "normal",
        misfire=schedule.misfire or Misfire.ONCE.value,
        overlap=schedule.overlap or Overlap.ALLOW.value,
    )
    if not 0 < len(name) <= NAME_CHARACTERS_MAX or not name.isprintable():
        raise Refused(f"a schedule's name must have 1 to {NAME_CHARACTERS_MAX} printable characters")
    are_set = [schedule.cron != "", schedule.every_ms != 0, schedule.at_ms != 0]
    if sum(are_set) != 1:
        raise Refused(f"schedule {name!r}: give exactly one of cron, every and at")
    if schedule.every_ms and not EVERY_MS[0] <= schedule.every_ms <= EVERY_MS[1]:
        raise Refused(f"schedule {name!r}: every must be 1 s to 366 days, not {schedule.every_ms / 1000:g} s")
    if not 0 <= schedule.at_ms <= TIME_MS_MAX:
        raise Refused(f"schedule {name!r}: the time to run at is before 1970 or after the year 9000")
    if not 0 <= schedule.jitter_ms <= JITTER_MS_MAX:
        raise Refused(f"schedule {name!r}: jitter must be 0 to {JITTER_MS_MAX // 1000} s")
    if not 0 <= schedule.expires_ms <= EVERY_MS[1]:
        raise Refused(f"schedule {name!r}: expires must be 0 to 366 days")
    if schedule.every_ms and schedule.jitter_ms >= schedule.every_ms:
        raise Refused(f"schedule {name!r}: its jitter must be shorter than its interval")
    for what, value, known in (
        ("misfire", schedule.misfire, tuple(Misfire)),
        ("overlap", schedule.overlap, tuple(Overlap)),
        ("priority", schedule.priority, PRIORITIES),
    ):
        if value not in known:
            raise Refused(f"schedule {name!r}: unknown {what} {value[:20]!r}: use one of {', '.join(known)}")
    if reason := why_invalid_tags(schedule.tags):
        raise Refused(f"schedule {name!r}: {reason}")
    if schedule.guarantee:
        parse_guarantee(schedule.guarantee)
    if len(schedule.arguments) > ARGUMENTS_BYTES_MAX:
        raise Refused(
            f"schedule {name!r} has {len(schedule.arguments)} bytes of arguments, the limit is {ARGUMENTS_BYTES_MAX}: "
            "pass a reference to the data instead"
        )
    try:
        times = FireTimes(cron=schedule.cron, every_ms=schedule.every_ms, at_ms=schedule.at_ms, zone=schedule.zone)
    except ScheduleError as error:
        raise Refused(f"schedule {name!r}: {error}") from None
    return replace(schedule, cron=times.cron, zone=times.zone)
