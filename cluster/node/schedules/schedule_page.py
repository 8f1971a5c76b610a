"""Builds a page of the schedule list, with the upcoming fire times of each schedule."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import fields
from itertools import islice

from quorate.cluster.node.schedules.fire_times import ScheduleError
from quorate.cluster.node.schedules.firing_decision import fire_times_of
from quorate.cluster.node.schedules.schedule_state import Firing, ScheduleState, Skipped
from quorate.cluster.values.argument_text import arguments_text
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.views import SchedulesPage, ScheduleView

PAGE_SCHEDULES = 1000  # 4 MB with the longest arguments
COMING_MAX = 1000  # upcoming fire times per schedule; fewer if the page would exceed COMING_ALL_MAX
COMING_ALL_MAX = 10_000


def page_of(
    states: Mapping[str, ScheduleState],
    names: Sequence[str],
    hidden: Callable[[str], Collection[str]],
    *,
    after: str,
    coming: int,
) -> SchedulesPage:
    """Return the schedules whose names sort after `after`, each with up to `coming` upcoming fire times.

    If `names` is not empty, only those schedules are included. `hidden` returns a handler's hidden arguments.
    """
    found = sorted(name for name in (names or states) if name in states and name > after)
    shown = found[:PAGE_SCHEDULES]
    per_schedule = min(coming, COMING_MAX, max(1, COMING_ALL_MAX // max(1, len(shown))))
    return SchedulesPage(
        schedules=tuple(_view(states[name], per_schedule, hidden(states[name].schedule.handler)) for name in shown),
        next=shown[-1] if len(found) > len(shown) else "",
    )


def _view(state: ScheduleState, coming: int, hidden: Collection[str]) -> ScheduleView:
    # The view shows zeros if the schedule has never fired or skipped a time.
    last, skipped = state.last or Firing(0, 0), state.skipped or Skipped(0, 0, "")
    times: tuple[str, ...] = ()
    error = ""
    try:
        if not state.is_paused:
            fire_times = fire_times_of(state)
            times = tuple(map(fire_times.text, islice(fire_times.after(state.decided_through_ms), coming)))
    except ScheduleError as failure:
        error = str(failure)
    return ScheduleView(
        **{field.name: getattr(state.schedule, field.name) for field in fields(Schedule)},
        is_paused=state.is_paused,
        who=state.who,
        changed_ms=state.changed_ms,
        coming=times,
        fired=state.fired,
        waiting=len(state.open),
        last_key=last.key,
        last_ms=last.time_ms,
        skipped=skipped.why,
        skipped_from_ms=skipped.from_ms,
        skipped_before_ms=skipped.before_ms,
        error=error,
        arguments_text=arguments_text(state.schedule.arguments, hidden),
    )
