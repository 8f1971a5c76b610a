"""Computes the fire times of a cron expression, an interval or a one-time schedule.

Times are Unix milliseconds. The `cronsim` library interprets cron expressions like Debian's cron, including daylight
saving: a daily time that the clocks skip fires right after the jump, and one that occurs twice fires only the first
time. Hourly and more frequent expressions follow elapsed time. See `docs/decisions/0019-cron-by-cronsim.md`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import takewhile

from cronsim import CronSim, CronSimError

from quorate.cluster.values.errors import Refused
from quorate.cluster.values.timing import find_zone

CRON_FIELDS = "minute, hour, day of month, month, day of week"
ALIASES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
LIMITS = ((0, 59), (0, 23), (1, 31), (1, 12), (0, 7))  # of each field; Sunday is both 0 and 7
RANGE_TO_SUNDAY = re.compile(r"\b(MON|TUE|WED|THU|FRI|SAT|0*[1-7])-(?:SUN|0+)\b", re.IGNORECASE)
EPOCH = datetime.fromtimestamp(0, UTC)  # the start time when an expression is only parsed
FIRST_WINDOW_MS = 60_000  # the first search window of `newest`; cron fires at most once per minute


class ScheduleError(Exception):
    """A schedule's cron expression or time zone is invalid."""


class FireTimes:
    """The fire times of one schedule. Nodes with the same time zone data compute the same times.

    Intervals are counted from `added_ms`. `cron` is the spelling to store, which nodes of every version can read.
    """

    def __init__(
        self, *, cron: str = "", every_ms: int = 0, at_ms: int = 0, zone: str = "UTC", added_ms: int = 0
    ) -> None:
        self.cron = _normalized(cron)
        self._every_ms = every_ms
        self._at_ms = at_ms
        self._added_ms = added_ms
        try:
            self._zone = find_zone(zone.strip() or "UTC")
        except Refused as error:
            raise ScheduleError(str(error)) from None
        self.zone = self._zone.key  # the official spelling
        if self.cron:
            self._expression = _for_cronsim(self.cron)
            if next(self._cron_times(0), None) is None:
                raise ScheduleError(f"cron expression {self.cron[:80]!r} never matches any date")

    def after(self, moment_ms: int) -> Iterator[int]:
        """Yield all fire times after `moment_ms`, in ascending order."""
        if self.cron:
            yield from self._cron_times(moment_ms)
        elif self._every_ms:
            count = max(0, (moment_ms - self._added_ms) // self._every_ms)
            while True:
                count += 1
                yield self._added_ms + count * self._every_ms
        elif self._at_ms > moment_ms:
            yield self._at_ms

    def newest(self, after_ms: int, until_ms: int, count: int) -> list[int]:
        """Return the last `count` fire times in `(after_ms, until_ms]`, in ascending order.

        The cost depends on `count`, not on the length of the range.
        """
        window_ms = max(FIRST_WINDOW_MS, count * self._every_ms)
        while True:
            start_ms = max(after_ms, until_ms - window_ms)
            found = list(takewhile(lambda time_ms: time_ms <= until_ms, self.after(start_ms)))
            if len(found) >= count or start_ms == after_ms:
                return found[-count:] if count else []
            window_ms *= 2

    def moment(self, time_ms: int) -> datetime:
        """Return the time as a datetime in the schedule's time zone."""
        return datetime.fromtimestamp(time_ms / 1000, self._zone)

    def text(self, time_ms: int) -> str:
        """Format the time as ISO 8601, with seconds and the UTC offset."""
        return self.moment(time_ms).isoformat(timespec="seconds")

    def _cron_times(self, moment_ms: int) -> Iterator[int]:
        start = datetime.fromtimestamp(moment_ms // 1000, UTC).astimezone(self._zone)
        for time in CronSim(self._expression, start):
            time_ms = int(time.timestamp()) * 1000
            if time_ms > moment_ms:  # in an hour that occurs twice, cronsim may start with a past time
                yield time_ms


def _normalized(cron: str) -> str:
    fields = ALIASES.get(cron.strip().lower(), cron).split()
    if len(fields) == len(LIMITS):
        fields[-1] = RANGE_TO_SUNDAY.sub(r"\1-7", fields[-1])
    return " ".join(fields)


def _for_cronsim(cron: str) -> str:
    """Return the expression to evaluate. Raises `ScheduleError`, with a spelling that works if there is one."""
    fields = cron.split()
    if fields[0].upper().startswith(("CRON_TZ=", "TZ=")):
        problem = "for a time zone, use --zone (zone in Python)"
    elif fields[0].lower() == "@every":
        problem = "for a fixed interval, use --every (every_s in Python)"
    elif len(fields) != len(LIMITS):
        problem = f"expected {CRON_FIELDS}" + (", without seconds or a year" if len(fields) > len(LIMITS) else "")
    else:
        try:
            if len(CronSim(cron, EPOCH).hours) == 24:
                fields[1] = "*"  # cronsim follows elapsed time only for this spelling
        except CronSimError as error:
            problem = f"{error}{_advice(fields)}"
        else:
            return " ".join(fields)
    raise ScheduleError(f"cron expression {cron[:80]!r}: {problem}")


def _advice(fields: list[str]) -> str:
    """Return the end of the error message for an expression that has a `?` or a descending range, and otherwise ""."""
    respelled = []
    for index, (field, (lowest, highest)) in enumerate(zip(fields, LIMITS, strict=True)):
        terms = []
        for term in field.split(","):
            span, slash, _ = term.partition("/")
            first, _, last = span.partition("-")
            if _is_valid_field(index, span) or not _is_valid_field(index, f"{last}-{first}"):
                terms.append("*" if term == "?" else term)
            elif slash:
                return f"; a range must ascend, so list the values of {term[:20]!r} with commas"
            else:
                terms.append(f"{first}-{highest},{lowest}-{last}")
        respelled.append(",".join(terms))
    is_usable = respelled != fields and all(_is_valid_field(*each) for each in enumerate(respelled))
    return f"; write {' '.join(respelled)[:160]!r}" if is_usable else ""


def _is_valid_field(index: int, text: str) -> bool:
    try:
        CronSim(" ".join(text if each == index else "*" for each in range(len(LIMITS))), EPOCH)
    except CronSimError:
        return False
    return True
