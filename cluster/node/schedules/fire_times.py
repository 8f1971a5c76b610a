"""Computes the fire times of a cron expression, an interval or a one-time schedule.

Times are Unix milliseconds. The `cronsim` library interprets cron expressions like Debian's cron, including daylight
saving: a daily time that the clocks skip fires right after the jump, and one that occurs twice fires only the first
time. Hourly and more frequent expressions follow elapsed time. See `docs/decisions/0019-cron-by-cronsim.md`.
"""

from __future__ import annotations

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
FIRST_WINDOW_MS = 60_000  # the first search window of `newest`; cron fires at most once per minute


class ScheduleError(Exception):
    """A schedule's cron expression or time zone is invalid."""


class FireTimes:
    """The fire times of one schedule. Nodes with the same time zone data compute the same times.

    Intervals are counted from `added_ms`.
    """

    def __init__(
        self, *, cron: str = "", every_ms: int = 0, at_ms: int = 0, zone: str = "UTC", added_ms: int = 0
    ) -> None:
        self.cron = " ".join(ALIASES.get(cron.strip().lower(), cron).split())
        self._every_ms = every_ms
        self._at_ms = at_ms
        self._added_ms = added_ms
        try:
            self._zone = find_zone(zone.strip() or "UTC")
        except Refused as error:
            raise ScheduleError(str(error)) from None
        self.zone = self._zone.key  # the official spelling
        if self.cron:
            if len(self.cron.split()) != 5:
                raise ScheduleError(f"cron expression {self.cron[:80]!r}: expected {CRON_FIELDS}")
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
        try:
            times = CronSim(self.cron, start)
        except CronSimError as error:
            raise ScheduleError(f"cron expression {self.cron[:80]!r}: {error}") from None
        for time in times:
            time_ms = int(time.timestamp()) * 1000
            if time_ms > moment_ms:  # in an hour that occurs twice, cronsim may start with a past time
                yield time_ms
