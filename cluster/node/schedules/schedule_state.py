"""The immutable state of a schedule, and its encoding in commands and snapshots."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import astuple, dataclass, fields
from typing import Any, NamedTuple

from quorate.cluster.node.schedules.schedule_check import ARGUMENTS_BYTES_MAX, NAME_CHARACTERS_MAX, TIME_MS_MAX
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.tags import TAGS_MAX

OPEN_MAX = 1000  # firings per schedule that are not stored yet; bounds the catch-up after a long outage
AHEAD_MS_MAX = 600_000  # if a clock goes back by less, schedules wait for it, so that nothing fires twice
TEXT_CHARACTERS_MAX = 300  # for any string without a limit of its own

_TYPES = {"str": str, "int": int, "bytes": bytes, "tuple[str, ...]": tuple}
_FIELD_TYPES = {field.name: _TYPES[str(field.type)] for field in fields(Schedule)}
_DEFAULTS = [field.default for field in fields(Schedule)]
# A stored row or command has at least this many fields of `Schedule`, as in format 1. Later fields are left off its end
# while they have their default values.
ORIGINAL_FIELD_COUNT = 14


class Firing(NamedTuple):
    """A fire time and the key of its task."""

    time_ms: int
    key: int


class Skipped(NamedTuple):
    """The skipped fire times in `[from_ms, before_ms)`.

    `why` is the policy that skipped them, "misfire" or "overlap", or "full" if they would have exceeded `OPEN_MAX`.
    """

    from_ms: int
    before_ms: int
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleState:
    """A schedule and its progress.

    Attributes:
        number: Identifies this version of this schedule. Numbers are never reused.
        who: Who last changed the schedule.
        changed_ms: The time of that change, by the clock of the node that proposed it.
        decided_through_ms: Every fire time up to this one has been fired or skipped.
        fired: The number of firings so far.
        last: The newest firing that is stored in Kafka.
        skipped: The most recently skipped fire times.
        open: The firings that are not stored in Kafka yet.
    """

    schedule: Schedule
    number: int
    who: str
    added_ms: int
    changed_ms: int
    decided_through_ms: int
    is_paused: bool = False
    fired: int = 0
    last: Firing | None = None
    skipped: Skipped | None = None
    open: tuple[Firing, ...] = ()

    @property
    def is_over(self) -> bool:
        """Whether this is a one-time schedule that has nothing left to fire or store."""
        return 0 < self.schedule.at_ms <= self.decided_through_ms and not self.open


def is_ahead(state: ScheduleState, now_ms: int) -> bool:
    """Return whether a recurring schedule has progressed so far into the future that a clock must have been wrong."""
    return not state.schedule.at_ms and state.decided_through_ms > now_ms + AHEAD_MS_MAX


def is_running(state: ScheduleState, is_executed: Callable[[int], bool]) -> bool:
    """Return whether a firing is unfinished. Of the stored firings, only the last one is considered."""
    return bool(state.open) or (state.last is not None and not is_executed(state.last.key))


def schedule_row(schedule: Schedule) -> list[Any]:
    """Return a schedule as a list of its field values, for a command or a snapshot."""
    row = list(astuple(schedule))
    while len(row) > ORIGINAL_FIELD_COUNT and row[-1] == _DEFAULTS[len(row) - 1]:
        row.pop()
    return row


def read_schedule(content: list[Any]) -> Schedule:
    """Reverse `schedule_row`. Raises `ValueError`.

    Only types and sizes are checked, because all replicas must agree. The full validation, which can change with a
    library version, is done before the command is proposed.
    """
    if len(content) < ORIGINAL_FIELD_COUNT or len(content) > len(_FIELD_TYPES):
        raise ValueError("malformed schedule, or one that a newer node wrote")
    content = [tuple(value) if type(value) is list else value for value in content]
    if any(type(value) is not kind for value, kind in zip(content, _FIELD_TYPES.values(), strict=False)):
        raise ValueError("malformed schedule")
    schedule = Schedule(**dict(zip(_FIELD_TYPES, content, strict=False)))
    if not 0 < len(schedule.name) <= NAME_CHARACTERS_MAX or len(schedule.arguments) > ARGUMENTS_BYTES_MAX:
        raise ValueError("the name of a schedule is empty or too long, or its arguments are too large")
    if len(schedule.tags) > TAGS_MAX or any(type(tag) is not str for tag in schedule.tags):
        raise ValueError("malformed tags of a schedule")
    for value in (*content, *schedule.tags):
        if isinstance(value, str) and len(value) > TEXT_CHARACTERS_MAX:
            raise ValueError(f"a text of a schedule has more than {TEXT_CHARACTERS_MAX} characters")
        if isinstance(value, int) and not 0 <= value <= TIME_MS_MAX:
            raise ValueError("a time of a schedule is out of range")
    return schedule


def state_row(state: ScheduleState) -> list[Any]:
    """Return a state as a list of its field values, for a snapshot."""
    rest = [getattr(state, field.name) for field in fields(ScheduleState)[1:]]
    return [schedule_row(state.schedule), *rest]


def read_state(row: list[Any]) -> ScheduleState:
    """Reverse `state_row`. Raises `ValueError`."""
    content, *rest, last, skipped, still_open = row
    names = [field.name for field in fields(ScheduleState)[1:-3]]  # the fields between `schedule` and `last`
    return ScheduleState(
        schedule=read_schedule(content),
        last=None if last is None else Firing(*last),
        skipped=None if skipped is None else Skipped(*skipped),
        open=tuple(Firing(*one) for one in still_open),
        **dict(zip(names, rest, strict=True)),
    )
