"""A bounded table of the (handler, kind) pairs that are measured separately.

A *kind* is a name that the submitter gives to a subset of a handler's tasks. Each row's `Classifier` learns whether
those tasks are short or long, and CPU-bound or I/O-bound.

Once a handler has `KINDS_MAX` kinds, a new kind replaces one that has been idle for `IDLE_S`. If none is idle, the new
kind shares the row of the tasks that have no kind.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from quorate.executor.labels.classifier import Classifier
from quorate.executor.task import Form, Lane

KINDS_MAX = 64  # per handler
ROWS_MAX = 1_000  # across all handlers; a row takes up to 40 kB
IDLE_S = 600.0
EVICTION_SEARCH_S = 60.0  # interval between searches for an idle row of a handler that is at its limit

HandlerKind = tuple[str, str]  # handler, kind


@dataclass(slots=True)
class LabelRow:
    """The measurements of one handler and kind.

    Attributes:
        reported: The lane (queue) and form (type of worker) that were last reported to the scheduler.
        observed_s: The time of the latest measurement.
        estimate_s: The expected run time, or `None` if nothing has been measured.
        runs_per_s: A moving average of the rate of runs.
        runs_counted: The total number of runs when `runs_per_s` was last updated.
        is_warned: It has been logged that the measurements contradict the handler's declared lane.
    """

    classifier: Classifier
    reported: tuple[Lane, Form]
    observed_s: float
    estimate_s: float | None = None
    runs_per_s: float = 0.0
    runs_counted: int = 0
    is_warned: bool = False


class LabelRows:
    """The rows by handler and kind. One thread modifies them, and any thread may call `items`."""

    def __init__(self) -> None:
        self._rows: dict[HandlerKind, LabelRow] = {}
        self._kinds: dict[str, int] = {}  # handler -> number of its rows that have a kind
        # Handler -> when to look for an idle row again. A handler is listed here once it has run out of rows.
        self._next_search_s: dict[str, float] = {}

    def find(self, handler: str, kind: str) -> LabelRow | None:
        """Return the kind's own row or the row that it shares, if either exists."""
        row = self._rows.get((handler, kind))
        if row is None and handler in self._next_search_s:
            row = self._rows.get((handler, ""))
        return row

    def is_shared(self, handler: str, kind: str) -> bool:
        """Return whether the kind has no row of its own and there is no room for one."""
        return handler in self._next_search_s and (handler, kind) not in self._rows

    def own(self, handler: str, kind: str) -> LabelRow | None:
        """Return the kind's own row if it has one. Unlike `find`, never return the shared row."""
        return self._rows.get((handler, kind))

    def key(self, handler: str, kind: str) -> HandlerKind:
        """Return the key of the row that records the runs of this kind."""
        return (handler, kind if (handler, kind) in self._rows else "")

    def get_or_create(
        self, handler: str, kind: str, *, is_async: bool, reported: tuple[Lane, Form], now: float
    ) -> LabelRow:
        """Return the kind's own row, creating it if there is room. Otherwise return the shared row."""
        if kind and (handler, kind) not in self._rows and not self._make_room(handler, now):
            kind = ""
        known = self._rows.get((handler, kind))
        if known is not None:
            return known
        row = LabelRow(classifier=Classifier(is_async=is_async, now=now), reported=reported, observed_s=now)
        self._rows[handler, kind] = row
        self._kinds[handler] = self._kinds.get(handler, 0) + bool(kind)
        return row

    def items(self) -> Sequence[tuple[HandlerKind, LabelRow]]:
        return tuple(self._rows.items())

    def keys(self) -> Sequence[HandlerKind]:
        return tuple(self._rows)

    def values(self) -> Sequence[LabelRow]:
        return tuple(self._rows.values())

    def _make_room(self, handler: str, now: float) -> bool:
        """Return whether the handler may get another row, evicting its longest-idle row if necessary."""
        if self._kinds.get(handler, 0) < KINDS_MAX and len(self._rows) < ROWS_MAX:
            return True
        if now < self._next_search_s.get(handler, now):
            return False
        self._next_search_s[handler] = now + EVICTION_SEARCH_S
        candidates = [(row.observed_s, kind) for (name, kind), row in self._rows.items() if name == handler and kind]
        if not candidates:
            return False
        observed_s, idlest_kind = min(candidates)
        if now - observed_s < IDLE_S:
            return False
        del self._rows[handler, idlest_kind]
        self._kinds[handler] -= 1
        return True
