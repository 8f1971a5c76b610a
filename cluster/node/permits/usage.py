"""The use of one subject, as an immutable value.

A session *holds* the units of each task that it was granted. It holds those of a concurrency limit until the run has
ended. It holds those of a rate until it knows when the run started, and then *spends* them: they enter a sliding window
and stay there for one period. Units therefore never expire before their task has started, however late that is.

All times are those of the rate clock (`rate_clock.py`).
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from types import MappingProxyType
from typing import Any, NamedTuple

WINDOW_SLOTS = 64  # expiry times are rounded up to this fraction of the period, which bounds the size of a window
NUMBER_MAX = 2**53
# Units that a clock further ahead has spent are ignored. Only the commands of format 4, which has no rate clock, can be
# that far behind, but they must replay unchanged.
CLOCK_ERROR_MS = 60_000

Place = tuple[int, int]  # a waiter's number and session; the lowest is first in every line
_EMPTY: Mapping[Any, int] = MappingProxyType({})


class Usage(NamedTuple):
    """The units of a subject that are not free.

    Attributes:
        held: The held units by session.
        window: The spent units, as the flat sequence `expiry_ms, units, expiry_ms, units, ...` in order of expiry.
        line: The units that each waiter needs. They are reserved against later waiters and newcomers.
        period_ms: The period of the rate, once units have been spent.
    """

    held: Mapping[int, int] = _EMPTY
    window: Sequence[int] = ()
    line: Mapping[Place, int] = _EMPTY
    period_ms: int = 0

    def used(self, now_ms: int) -> int:
        """Return the held units, and the spent ones that have not expired."""
        return sum(self.held.values()) + sum(self._unexpired(now_ms)[1::2])

    def ahead_of(self, place: Place | None) -> Iterable[tuple[Place, int]]:
        """Return the places before `place` with their units, or all of them for a newcomer."""
        return [entry for entry in self.line.items() if place is None or entry[0] < place]

    def free(self, size: int, now_ms: int, place: Place | None = None) -> int:
        """Return the units that the waiter at `place`, or a newcomer, may take. The result may be negative."""
        return size - self.used(now_ms) - sum(units for _, units in self.ahead_of(place))

    def expiry_ms(self, units: int, now_ms: int) -> int | None:
        """Return when this many spent units will have expired, or None if fewer are spent."""
        window = self._unexpired(now_ms)
        for expiry_ms, spent in zip(window[::2], window[1::2], strict=True):
            if (units := units - spent) <= 0:
                return expiry_ms
        return None

    @property
    def spent_ms(self) -> int:
        """The earliest time at which the newest units can have been spent, or 0 if there are none."""
        return self.window[-2] - self.period_ms - self.period_ms // WINDOW_SLOTS if self.window else 0

    def is_idle(self, now_ms: int) -> bool:
        return not (self.held or self.line or self._unexpired(now_ms))

    def with_held(self, session: int, units: int) -> Usage:
        return self._replace(held=_with_entry(self.held, session, units))

    def with_place(self, place: Place, units: int) -> Usage:
        """Add a place, change its units, or remove it if `units` is 0."""
        return self._replace(line=_with_entry(self.line, place, units))

    def with_spent(self, expiry_ms: int, units: int, period_ms: int, now_ms: int) -> Usage:
        window = self._unexpired(now_ms)
        slots = dict(zip(window[::2], window[1::2], strict=True))
        if (total := slots.pop(expiry_ms, 0) + units) > 0:  # negative `units` are a refund
            slots[expiry_ms] = min(total, NUMBER_MAX)
        return self._replace(window=array("q", chain.from_iterable(sorted(slots.items()))), period_ms=period_ms)

    def without_session(self, session: int, period_ms: int, now_ms: int) -> Usage:
        """Remove a closed session. Its tasks may have started until now, so it spends what it held of a rate."""
        line = {place: units for place, units in self.line.items() if place[1] != session}
        usage = self.with_held(session, 0)._replace(line=line or _EMPTY)
        if period_ms and session in self.held:
            return usage.with_spent(expiry_of(now_ms, period_ms), self.held[session], period_ms, now_ms)
        return usage

    def _unexpired(self, now_ms: int) -> Sequence[int]:
        if not self.window:
            return ()
        times, latest_ms = self.window[::2], now_ms + self.period_ms + self.period_ms // WINDOW_SLOTS + CLOCK_ERROR_MS
        return self.window[2 * bisect_right(times, now_ms) : 2 * bisect_right(times, latest_ms)]


UNUSED = Usage()


def expiry_of(spent_ms: int, period_ms: int) -> int:
    """Return when units that were spent at `spent_ms` are free again."""
    slot_ms = period_ms // WINDOW_SLOTS
    return ((spent_ms + period_ms) // slot_ms + 1) * slot_ms


def to_row(usage: Usage) -> list[Any]:
    """Return a usage as plain data, for a snapshot."""
    return [list(usage.held.items()), list(usage.window), [[*place, units] for place, units in usage.line.items()]]


def from_row(period_ms: int, held: list[Any], window: list[int], line: list[list[int]]) -> Usage:
    return Usage(
        held=dict(held) or _EMPTY,
        window=array("q", window) or (),
        line={(waiter, session): units for waiter, session, units in line} or _EMPTY,
        period_ms=period_ms,
    )


def _with_entry(entries: Mapping[Any, int], key: object, units: int) -> Mapping[Any, int]:
    changed = {**entries, key: units}
    if not units:
        del changed[key]
    return changed or _EMPTY
