"""When a schedule is due: the fire times of a cron expression in its time zone, of an interval, of a single time (pure).

Times are milliseconds since 1970. Cron expressions are read as Debian's cron reads them (library `cronsim`), also around daylight saving:
a daily time that the clocks jump over is due right after the jump, and one that they show twice is due the first time only; what comes
every hour or minute follows the time that passes. See `docs/decisions/0019-cron-by-cronsim.md`.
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
FIRST_LOOK_MS = 60_000  # no cron expression is due more often


class ScheduleError(Exception):
    """No fire times can be made of it; one sentence."""


class FireTimes:
    """Of one schedule; the same on every node that has the same time zone data. `added_ms`: where intervals count from."""

    def __init__(
        self, *, cron: str = "", every_ms: int = 0, at_ms: int = 0, zone: str = "UTC", added_ms: int = 0
    ) -> None:
        self.cron = " ".join(ALIASES.get(cron.strip().lower(), cron).split())
        self._every_ms, self._at_ms, self._added_ms = every_ms, at_ms, added_ms
        try:
            self._zone = find_zone(zone.strip() or "UTC")
        except Refused as error:
            raise ScheduleError(str(error)) from None
        self.zone = self._zone.key  # the official spelling, which older nodes need
        if self.cron:
            if len(self.cron.split()) != 5:
                raise ScheduleError(f"cron expression {self.cron[:80]!r}: expected {CRON_FIELDS}")
            if next(self._cron_times(0), None) is None:
                raise ScheduleError(f"cron expression {self.cron[:80]!r} never matches any date")

    def after(self, moment_ms: int) -> Iterator[int]:
        """All fire times later than this, rising."""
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
        """The newest `count` of the fire times later than `after_ms` and not later than `until_ms`, rising. The cost goes by `count`, not
        by the time between."""
        look_ms = max(FIRST_LOOK_MS, count * self._every_ms)
        while True:
            start_ms = max(after_ms, until_ms - look_ms)
            found = list(takewhile(lambda time_ms: time_ms <= until_ms, self.after(start_ms)))
            if len(found) >= count or start_ms == after_ms:
                return found[-count:] if count else []
            look_ms *= 2

    def moment(self, time_ms: int) -> datetime:
        """In the schedule's zone."""
        return datetime.fromtimestamp(time_ms / 1000, self._zone)

    def text(self, time_ms: int) -> str:
        """ISO 8601 with the offset from UTC, to the second."""
        return self.moment(time_ms).isoformat(timespec="seconds")

    def _cron_times(self, moment_ms: int) -> Iterator[int]:
        start = datetime.fromtimestamp(moment_ms // 1000, UTC).astimezone(self._zone)
        try:
            times = CronSim(self.cron, start)
        except CronSimError as error:
            raise ScheduleError(f"cron expression {self.cron[:80]!r}: {error}") from None
        for time in times:
            time_ms = int(time.timestamp()) * 1000
            if time_ms > moment_ms:  # within an hour that comes twice the library may begin with the past
                yield time_ms
