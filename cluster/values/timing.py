"""Parses and validates a task's delay, start time and expiry.

A delayed task waits in Kafka (`delay_tiers.py`) until it is due, by the clock of the node that holds it then. It then
either runs ahead of the queued tasks, or is requeued like a new task (`WhenDue`).
"""

from __future__ import annotations

import enum
import re
from datetime import UTC, datetime, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo, available_timezones

from quorate.cluster.values.errors import Refused
from quorate.cluster.values.log.delay_tiers import DUE_MAX_S, due_ms
from quorate.cluster.values.task import NewTask

DAY_S = 86_400.0
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_DATE_WITH_OFFSET = re.compile(r"\d{4}-\d\d-\d\d[+-]")


class WhenDue(enum.StrEnum):
    RUN = "run"
    REQUEUE = "requeue"


def wall_ms(at: datetime) -> int:
    """Return milliseconds since the Unix epoch, rounded up. Raises `Refused` for a naive time or one before 1970."""
    if not isinstance(at, datetime):  # not every caller is type-checked
        raise Refused(f"at={at!r}: give a datetime with its time zone")
    if at.utcoffset() is None:
        raise Refused(
            f"at={at.isoformat()} has no time zone: "
            'add one, as in datetime(2027, 1, 31, 9, tzinfo=ZoneInfo("Europe/Berlin"))'
        )
    if at < _EPOCH:
        raise Refused(f"at={at.isoformat()} is before 1970")
    return -((_EPOCH - at) // timedelta(milliseconds=1))  # floor division of the negated value rounds up


def find_zone(name: str) -> ZoneInfo:
    """Return the IANA time zone with this name, in any letter case. Raises `Refused`."""
    try:
        return ZoneInfo(name)
    except (ValueError, OSError, LookupError):  # invalid names, directories and missing files
        for known in available_timezones():
            if known.lower() == name.lower() and known != name:
                return ZoneInfo(known)
    raise Refused(f"unknown time zone {name[:50]!r}: use an IANA name such as Europe/Berlin")


def read_moment(text: str, zone: str = "") -> datetime:
    """Parse an ISO 8601 time. One without a UTC offset is read in `zone`, if that is given. Raises `Refused`."""
    try:
        if _DATE_WITH_OFFSET.match(text.strip()):  # Python would read the offset as the time of day
            raise ValueError(text)
        found = datetime.fromisoformat(text.strip().upper())
    except ValueError:
        raise Refused(
            f"{text[:40]!r} is not an ISO 8601 time: write 2027-01-31T09:00+01:00, or 2027-01-31T08:00Z for UTC"
        ) from None
    if found.utcoffset() is not None:
        return found
    if not zone.strip():
        raise Refused(f"{text} has no time zone: write {_iso(found)}+01:00, or {_iso(found)}Z for UTC")
    # The two folds have different offsets only in the hour that a clock change skips or repeats.
    first, second = (found.replace(tzinfo=find_zone(zone.strip()), fold=fold) for fold in (0, 1))
    if first.utcoffset() != second.utcoffset():
        raise Refused(
            f"{text} is skipped or repeated in {zone} because the clocks change: write {_iso(first)} or {_iso(second)}"
        )
    return first


def _iso(time: datetime) -> str:
    return time.isoformat(timespec="auto" if time.second or time.microsecond else "minutes")


class Times(NamedTuple):
    """A task's wall-clock times. `due_ms` is None without a delay, and `expires_ms` is 0 without an expiry."""

    due_ms: int | None = None
    expires_ms: int = 0


NO_TIMES = Times()


def times_of(task: NewTask, now_ms: float) -> Times:
    """Return a task's due and expiry times. Raises `Refused`.

    The expiry counts from `now_ms` or from the due time, whichever is later.
    """
    if not (task.delay_s or task.at_ms or task.expires_s):
        return NO_TIMES
    start_ms = _due_ms(task, now_ms) if task.delay_s or task.at_ms else None
    if not task.expires_s:
        return Times(start_ms)
    if not 0 < task.expires_s <= DUE_MAX_S:
        raise Refused(f"expires_s {task.expires_s:g}: use more than 0 and at most {DUE_MAX_S:g} s")
    return Times(start_ms, int(max(start_ms or 0, now_ms) + task.expires_s * 1000))


def _due_ms(task: NewTask, now_ms: float) -> int:
    """Return the due time, which may be in the past."""
    if task.delay_s and task.at_ms:
        raise Refused("a delay and a time were both given: use one")
    if task.when_due not in tuple(WhenDue):
        raise Refused(f"when_due {task.when_due[:40]!r}: use one of {', '.join(WhenDue)}")
    remaining_s = task.delay_s or (task.at_ms - now_ms) / 1000
    if not remaining_s <= DUE_MAX_S or task.delay_s < 0:  # `not <=` also rejects NaN
        raise Refused(f"a delay of {remaining_s:g} s: use 0 to {DUE_MAX_S:g} s ({DUE_MAX_S / DAY_S:g} days)")
    return task.at_ms or due_ms(now_ms, task.delay_s)
