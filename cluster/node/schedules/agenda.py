"""Tracks when each schedule is next due, in a heap, so that schedules that are not due cost nothing."""

from __future__ import annotations

import heapq
from collections.abc import Mapping
from operator import attrgetter
from typing import NamedTuple

from quorate.cluster.node.schedules.fire_times import FireTimes, ScheduleError
from quorate.cluster.node.schedules.firing_decision import due_ms, fire_times_of
from quorate.cluster.node.schedules.schedule_state import ScheduleState, is_ahead


class Entry(NamedTuple):
    """A schedule, its fire times, and its next due time. `due_ms` is None if it is paused or will not fire again."""

    state: ScheduleState
    times: FireTimes
    due_ms: int | None


class Agenda:
    """The schedules in order of their next due time.

    Attributes:
        open: The names of the schedules that have fired, but whose tasks are not all stored in Kafka yet.
        unreadable: By name, why this node cannot compute a schedule's fire times.
    """

    def __init__(self) -> None:
        self.open: set[str] = set()
        self.unreadable: dict[str, str] = {}
        self._entries: dict[str, Entry] = {}
        self._heap: list[tuple[int, str]] = []  # outdated items are dropped when they are popped
        self._furthest: ScheduleState | None = None  # the recurring schedule with the latest decided fire time

    def follow(self, states: Mapping[str, ScheduleState]) -> None:
        """Bring the agenda in line with `states`, the current state of every schedule by name."""
        for name in [name for name in (*self._entries, *self.unreadable) if name not in states]:
            self._entries.pop(name, None)
            self.unreadable.pop(name, None)
            self.open.discard(name)
        for name, state in states.items():
            known = self._entries.get(name)
            if known is None or known.state is not state:
                self._enter(name, state, known)
        recurring = (state for state in states.values() if not state.schedule.at_ms)
        self._furthest = max(recurring, key=attrgetter("decided_through_ms"), default=None)

    def has_any_ahead(self, now_ms: int) -> bool:
        """Return whether some schedule `is_ahead`."""
        return self._furthest is not None and is_ahead(self._furthest, now_ms)

    def due(self, now_ms: int, at_most: int) -> list[Entry]:
        """Return the due entries, most overdue first. An entry is returned again until its state changes."""
        found: dict[str, Entry] = {}
        while self._heap and self._heap[0][0] <= now_ms and len(found) < at_most:
            at_ms, name = heapq.heappop(self._heap)
            entry = self._entries.get(name)
            if entry is not None and entry.due_ms == at_ms:
                found[name] = entry
        # Put them back, because they stay due until their state changes.
        for name, entry in found.items():
            heapq.heappush(self._heap, (entry.due_ms or 0, name))
        return list(found.values())

    def next_ms(self) -> int | None:
        """Return a lower bound for the next due time, or None if nothing is scheduled."""
        return self._heap[0][0] if self._heap else None

    def _enter(self, name: str, state: ScheduleState, known: Entry | None) -> None:
        """Create or replace the entry of a schedule. `known` is its previous entry."""
        (self.open.add if state.open else self.open.discard)(name)
        try:
            # `number` is the version of the schedule's definition, which determines the fire times.
            is_same_version = known is not None and known.state.number == state.number
            times = known.times if known is not None and is_same_version else fire_times_of(state)
            at_ms = due_ms(state, times)
        except ScheduleError as error:
            self.unreadable[name] = str(error)
            self._entries.pop(name, None)
            return
        self.unreadable.pop(name, None)
        self._entries[name] = Entry(state, times, at_ms)
        if at_ms is not None and (known is None or known.due_ms != at_ms):
            heapq.heappush(self._heap, (at_ms, name))
