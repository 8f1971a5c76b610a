"""A bounded table of the run time measurements from which tasks are labeled.

One handler's tasks can differ in cost, so the submitter may divide them into named kinds, such as "thumbnail" and
"poster" for a handler `resize`. Each (handler, kind) pair has its own row, whose `Classifier` learns the label. Tasks
without a kind use the handler's *shared row*, whose kind is "".

Submitters can invent any number of kinds, so the rows are limited by `KINDS_MAX` and `ROWS_MAX`. At either limit, a new
kind replaces one of the same handler that has been idle for `IDLE_S`. If none is idle, it uses the shared row too.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from quorate.executor.handlers.declaration import Handler
from quorate.executor.scheduling.labels.classifier import Classifier
from quorate.executor.values.task import Form, Lane

KINDS_MAX = 64  # per handler
ROWS_MAX = 1_000  # across all handlers; a row takes up to 40 kB
IDLE_S = 600.0
EVICTION_SEARCH_S = 60.0  # interval between searches for an idle row of a handler that is at its limit

HandlerKind = tuple[str, str]  # handler, kind
Assignment = tuple[Lane, Form, bool]


@dataclass(slots=True)
class LabelRow:
    """The measurements of one handler and kind.

    Attributes:
        reported: The lane, form and `Labels.is_separate` that were last reported to the scheduler.
        observed_s: The time of the latest measurement.
        estimate_s: The expected run time, or `None` if nothing has been measured.
        failure_share: A moving average of the share of runs that did not succeed.
        runs_per_s: A moving average of the rate of runs.
        runs_counted: The total number of runs when `runs_per_s` was last updated.
        is_warned: Whether a warning was logged that the measurements contradict the handler's declared lane.
    """

    classifier: Classifier
    reported: Assignment
    observed_s: float
    estimate_s: float | None = None
    failure_share: float = 0.0
    runs_per_s: float = 0.0
    runs_counted: int = 0
    is_warned: bool = False


class LabelRows:
    """The rows by handler and kind. One thread modifies them, and any thread may call `items`."""

    def __init__(self) -> None:
        self._rows: dict[HandlerKind, LabelRow] = {}
        self._kind_counts: dict[str, int] = {}  # by handler; the shared row is not counted
        # The handlers that have reached a limit, each with the earliest time of its next search for an idle row.
        self._full_handlers: dict[str, float] = {}

    def find(self, handler: str, kind: str) -> LabelRow | None:
        """Return the kind's own row, or else the shared row if the handler has reached a limit, or else `None`."""
        row = self._rows.get((handler, kind))
        if row is None and handler in self._full_handlers:
            row = self._rows.get((handler, ""))
        return row

    def is_shared(self, handler: str, kind: str) -> bool:
        """Return whether the kind has no row of its own and its handler has reached a limit."""
        return handler in self._full_handlers and (handler, kind) not in self._rows

    def own(self, handler: str, kind: str) -> LabelRow | None:
        """Return the kind's own row if it has one. Unlike `find`, never return the shared row."""
        return self._rows.get((handler, kind))

    def key(self, handler: str, kind: str) -> HandlerKind:
        """Return the table key of the kind's own row if it has one, and otherwise that of the shared row."""
        return (handler, kind if (handler, kind) in self._rows else "")

    def get_or_create(
        self, handler: str, kind: str, *, declared: Handler, reported: Assignment, now: float
    ) -> LabelRow:
        """Return the kind's own row, creating it if there is room. Otherwise return the shared row."""
        if kind and (handler, kind) not in self._rows and not self._make_room(handler, now):
            kind = ""  # use the shared row
        known = self._rows.get((handler, kind))
        if known is not None:
            return known
        classifier = Classifier(is_async=declared.is_async, has_threads=declared.threads, now=now)
        row = LabelRow(classifier=classifier, reported=reported, observed_s=now)
        self._rows[handler, kind] = row
        self._kind_counts[handler] = self._kind_counts.get(handler, 0) + bool(kind)
        return row

    def items(self) -> Sequence[tuple[HandlerKind, LabelRow]]:
        return tuple(self._rows.items())

    def keys(self) -> Sequence[HandlerKind]:
        return tuple(self._rows)

    def values(self) -> Sequence[LabelRow]:
        return tuple(self._rows.values())

    def _make_room(self, handler: str, now: float) -> bool:
        """Return whether the handler may get another row, evicting its longest-idle row if necessary."""
        if self._kind_counts.get(handler, 0) < KINDS_MAX and len(self._rows) < ROWS_MAX:
            return True
        if now < self._full_handlers.get(handler, now):
            return False
        self._full_handlers[handler] = now + EVICTION_SEARCH_S
        candidates = [(row.observed_s, kind) for (name, kind), row in self._rows.items() if name == handler and kind]
        if not candidates:
            return False
        observed_s, idlest_kind = min(candidates)
        if now - observed_s < IDLE_S:
            return False
        del self._rows[handler, idlest_kind]
        self._kind_counts[handler] -= 1
        return True
