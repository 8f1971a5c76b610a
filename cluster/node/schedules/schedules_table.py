"""The table of schedules and their progress, which is part of the ledger.

A schedule is due at its *fire times*: repeatedly, or just once if it has an `at_ms`. For each fire time, the leader
creates one task, called a *firing*, and writes it to Kafka. So that a change of leader neither loses nor duplicates a
firing, the ledger gets one command before that write and one after it:

1. "fire" decides the fire times that have come: each is either skipped or given a key. The new firings are added to the
   schedule's `open` list, and its `decided_through_ms` advances. The command is refused if `decided_through_ms` has
   changed since the leader read it, so no fire time is decided twice.
2. "confirm" removes firings from `open` once Kafka has acknowledged their tasks. A leader that finds a firing still
   open writes its task again under the same key.

The ledger calls `apply` for each committed command, `freeze` to write a snapshot, and `load` to restore one. The
functions after the class build the commands. Each `ScheduleState` is immutable, and only the Raft thread replaces it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Any

import msgpack

from quorate.cluster.node.members import features
from quorate.cluster.node.schedules.schedule_check import NAME_CHARACTERS_MAX, TIME_MS_MAX
from quorate.cluster.node.schedules.schedule_state import (
    OPEN_MAX,
    TEXT_CHARACTERS_MAX,
    Firing,
    ScheduleState,
    Skipped,
    is_ahead,
    is_running,
    read_schedule,
    read_state,
    schedule_row,
    state_row,
)
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.schedule import Overlap, Schedule
from quorate.consensus import CommandRefused, Context
from quorate.executor.internal_api import without_repairs

OPCODE = 67  # the first item of every command for this table
SCHEDULES_MAX = 10_000  # 40 MB with the longest arguments, 5 MB with usual ones
PIECE_ROWS = 256  # schedules per piece of a snapshot


class SchedulesTable:
    """Stores the state of each schedule by name.

    Any thread may call `states` and `get`. `on_change` is called on the Raft thread and must not block.
    """

    name = "schedules"
    version = 2
    opcodes = (OPCODE,)

    def __init__(self, on_change: Callable[[], None] = lambda: None, *, schedules_max: int = SCHEDULES_MAX) -> None:
        self._states: dict[str, ScheduleState] = {}
        # The last `ScheduleState.number` assigned. Adding or replacing a schedule gives it a new number, so that a
        # "fire" command that was built for the replaced schedule is refused.
        self._number = 0
        self._on_change = on_change
        self._schedules_max = schedules_max
        self._needs_0_8 = False

    @property
    def snapshot_version(self) -> int:
        """The version to write. 2 records that a schedule has been rewound, or has had a tenant or tags."""
        return self.version if self._needs_0_8 else 1

    @property
    def protocol_min(self) -> int:
        return max(features.SCHEDULE_REWINDS, features.SCHEDULE_TENANTS) if self._needs_0_8 else 0

    def states(self) -> dict[str, ScheduleState]:
        """Return a consistent copy of the states, by name."""
        return self._states.copy()

    def get(self, name: str) -> ScheduleState | None:
        return self._states.get(name)

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [int(), "add", list(content), str(who), bool(is_replacing)]:
                return self._add(_content(content), _text(who), is_replacing, context.time_ms)
            case [int(), "remove", str(name)]:
                self._existing(name)
                del self._states[name]
                self._on_change()
                return True
            case [int(), "pause" | "resume" as verb, str(name), str(who)]:
                return self._pause(self._existing(name), verb == "pause", _text(who), context.time_ms)
            case [int(), "run", str(name), int(key)]:
                return self._run(self._existing(name), key, context)
            case [int(), "fire", str(name), int(number), int(after_ms), int(through_ms), skipped, list(flat)]:
                found = self._existing(name)
                if (found.number, found.decided_through_ms) != (number, after_ms):
                    raise CommandRefused(f"schedule {name!r} was changed, or decided by another node")
                return self._fire(found, through_ms, _skipped(skipped), _firings(flat), context)
            case [int(), "rewind", str(name)]:
                return self._rewind(self._existing(name), context.time_ms)
            case [int(), "confirm", str(name), list(keys)]:
                return self._confirm(self._existing(name), keys)
            case _:
                raise CommandRefused("malformed command for schedules")

    def _add(self, schedule: Schedule, who: str, is_replacing: bool, now_ms: int) -> bool:
        """Add or replace a schedule. Return False if an identical one exists."""
        before = self._states.get(schedule.name)
        if before is not None and before.schedule == schedule:
            return False
        if before is not None and not is_replacing:
            if before.schedule == replace(schedule, arguments=without_repairs(schedule.arguments)):
                return False  # the same program added it with version 0.3
            raise CommandRefused(
                f"there is a schedule {schedule.name!r} with other content: replace it, or take another name"
            )
        if before is None:
            self._evict_if_full()
        self._number += 1
        self._needs_0_8 |= bool(schedule.tenant or schedule.tags)
        # The fire times after `start_ms` are still to be decided. A recurring schedule starts now, whereas a one-time
        # schedule fires even if its time has passed.
        is_one_time = bool(schedule.at_ms)
        start_ms = 0 if is_one_time else now_ms
        fresh = ScheduleState(
            schedule=schedule,
            number=self._number,
            who=who,
            added_ms=now_ms,
            changed_ms=now_ms,
            decided_through_ms=start_ms,
        )
        if before is not None:
            # A replacement with the same fire times continues where the old schedule was. One with other fire times
            # starts like a new schedule, except that a recurring one never goes back before `decided_through_ms`.
            has_same_times = times_of(before.schedule) == times_of(schedule)
            restart_ms = start_ms if is_one_time else max(start_ms, before.decided_through_ms)
            fresh = replace(
                fresh,
                added_ms=before.added_ms if has_same_times else now_ms,
                decided_through_ms=before.decided_through_ms if has_same_times else restart_ms,
                is_paused=before.is_paused,
                fired=before.fired,
                last=before.last,
                skipped=before.skipped,
                open=before.open,
            )
        self._put(fresh)
        return True

    def _evict_if_full(self) -> None:
        """Make room by removing a finished one-time schedule. Raises `CommandRefused` if there is none."""
        if len(self._states) < self._schedules_max:
            return
        finished = next((name for name, state in self._states.items() if state.is_over), None)
        if finished is None:
            raise CommandRefused(f"there are {self._schedules_max} schedules already: remove one first")
        del self._states[finished]

    def _pause(self, state: ScheduleState, is_paused: bool, who: str, now_ms: int) -> bool:
        """Pause or resume a schedule. Return False if it is in that state already."""
        if state.is_paused == is_paused:
            return False
        # A recurring schedule that is resumed does not catch up on the fire times of its pause.
        decided_through_ms = state.decided_through_ms
        if not is_paused and not state.schedule.at_ms:
            decided_through_ms = max(now_ms, decided_through_ms)
        self._put(
            replace(state, is_paused=is_paused, who=who, changed_ms=now_ms, decided_through_ms=decided_through_ms)
        )
        return True

    def _rewind(self, state: ScheduleState, now_ms: int) -> bool:
        """Continue from now, if a wrong clock has decided future fire times. Return whether it has."""
        self._needs_0_8 = True
        if not is_ahead(state, now_ms):
            return False
        self._number += 1
        self._put(replace(state, number=self._number, added_ms=min(state.added_ms, now_ms), decided_through_ms=now_ms))
        return True

    def _run(self, state: ScheduleState, key: int, context: Context) -> int:
        """Fire the schedule now, at a user's request. Its regular fire times are not affected."""
        if key in context.executed or any(key == firing.key for firing in (*state.open, state.last) if firing):
            return key  # a repeated command: its task has already finished, or is already a firing
        _check_keys([key], context)
        if state.schedule.overlap == Overlap.SKIP and is_running(state, context.executed.__contains__):
            raise CommandRefused(f"the last run of schedule {state.schedule.name!r} is not over")
        self._check_open_limit(state, 1)
        firing = Firing(context.time_ms, key)
        self._put(replace(state, open=(*state.open, firing), fired=state.fired + 1))
        return key

    def _fire(
        self,
        state: ScheduleState,
        through_ms: int,
        skipped: Skipped | None,
        firings: tuple[Firing, ...],
        context: Context,
    ) -> bool:
        """Record the decision on all fire times up to `through_ms`, and open their firings."""
        times = [state.decided_through_ms, *(one.time_ms for one in firings)]
        are_ascending = all(sooner < later for sooner, later in pairwise(times))
        is_valid_end = times[-1] <= through_ms <= TIME_MS_MAX and state.decided_through_ms < through_ms
        if not (are_ascending and is_valid_end):
            raise CommandRefused("fire times do not rise")
        _check_keys([one.key for one in firings], context)
        self._check_open_limit(state, len(firings))
        self._put(
            replace(
                state,
                decided_through_ms=through_ms,
                fired=state.fired + len(firings),
                skipped=skipped or state.skipped,
                open=(*state.open, *firings),
            )
        )
        return True

    def _confirm(self, state: ScheduleState, keys: list[Any]) -> bool:
        """Record that Kafka has these firings. Return False if none of them was open."""
        if any(type(key) is not int for key in keys):
            raise CommandRefused("malformed keys of firings")
        confirmed = set(keys)
        stored = [one for one in state.open if one.key in confirmed]
        if not stored:
            return False
        still_open = tuple(one for one in state.open if one.key not in confirmed)
        self._put(replace(state, open=still_open, last=stored[-1]))
        return True

    def _check_open_limit(self, state: ScheduleState, count: int) -> None:
        if len(state.open) + count > OPEN_MAX:
            raise CommandRefused(
                f"{len(state.open)} firings of schedule {state.schedule.name!r} wait already, {OPEN_MAX} may"
            )

    def _existing(self, name: str) -> ScheduleState:
        found = self._states.get(name)
        if found is None:
            raise CommandRefused(f"there is no schedule {name[:NAME_CHARACTERS_MAX]!r}")
        return found

    def _put(self, state: ScheduleState) -> None:
        self._states[state.schedule.name] = state
        self._on_change()

    def freeze(self) -> Iterator[bytes]:
        return _pieces(self._number, list(self._states.values()))

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self._number = msgpack.unpackb(pieces[0]) if pieces else 0
        states = [read_state(row) for piece in pieces[1:] for row in msgpack.unpackb(piece)]
        self._states = {state.schedule.name: state for state in states}
        self._needs_0_8 = version >= 2
        self._on_change()


def add(schedule: Schedule, who: str, *, is_replacing: bool) -> list[Any]:
    """Return the command that adds or replaces a schedule."""
    return [OPCODE, "add", schedule_row(schedule), who[:TEXT_CHARACTERS_MAX], is_replacing]


def remove(name: str) -> list[Any]:
    return [OPCODE, "remove", name]


def pause(name: str, who: str) -> list[Any]:
    return [OPCODE, "pause", name, who[:TEXT_CHARACTERS_MAX]]


def resume(name: str, who: str) -> list[Any]:
    return [OPCODE, "resume", name, who[:TEXT_CHARACTERS_MAX]]


def rewind(name: str) -> list[Any]:
    """Return the command that resets a schedule which `is_ahead`. All nodes must run version 0.8 or later."""
    return [OPCODE, "rewind", name]


def run(name: str, key: int) -> list[Any]:
    """Return the command that fires a schedule now, as the task `key`."""
    return [OPCODE, "run", name, key]


def change(verb: str, name: str, key: int, who: str) -> list[Any]:
    """Return the command for a user's action. `key` is for the task that "run" creates. Raises `Refused`."""
    match verb:
        case "pause":
            return pause(name, who)
        case "resume":
            return resume(name, who)
        case "remove":
            return remove(name)
        case "run":
            return run(name, key)
    raise Refused(f"unknown schedule action {verb[:20]!r}: use one of pause, resume, remove, run")


def fire(state: ScheduleState, through_ms: int, firings: Sequence[Firing], skipped: Skipped | None) -> list[Any]:
    """Return the command that decides all fire times up to `through_ms`: `firings` fire, and the rest are skipped."""
    times_and_keys = [field for firing in firings for field in firing]
    skipped_row = None if skipped is None else list(skipped)
    return [
        OPCODE,
        "fire",
        state.schedule.name,
        state.number,
        state.decided_through_ms,
        through_ms,
        skipped_row,
        times_and_keys,
    ]


def fence_firings(state: ScheduleState) -> list[Any]:
    """Return a command that fires nothing, but advances `decided_through_ms` by one millisecond.

    Send it after pausing a schedule. The leader may have built a "fire" command just before it saw the pause. That
    command has the old `decided_through_ms`, so it is refused if it is applied after this one.
    """
    return fire(state, state.decided_through_ms + 1, (), None)


def confirm(name: str, keys: Sequence[int]) -> list[Any]:
    """Return the command that records that Kafka has the tasks of these firings."""
    return [OPCODE, "confirm", name, list(keys)]


def _check_keys(keys: Sequence[int], context: Context) -> None:
    """Raise `CommandRefused` unless the keys are distinct and the ledger has issued them."""
    if any(not 0 < key < context.blocks.next_key for key in keys) or len(set(keys)) < len(keys):
        raise CommandRefused("a firing needs a key of its own that was handed out")


def times_of(schedule: Schedule) -> tuple[object, ...]:
    """Return the fields that determine the fire times. Changing other fields neither loses nor repeats a firing."""
    return schedule.cron, schedule.every_ms, schedule.at_ms, schedule.zone


def _content(row: list[Any]) -> Schedule:
    """Decode the schedule in an "add" command. Raises `CommandRefused` if it is malformed."""
    try:
        return read_schedule(row)
    except ValueError as error:
        raise CommandRefused(str(error)) from None


def _text(who: str) -> str:
    """Return a string from a command unchanged. Raises `CommandRefused` if it is too long."""
    if len(who) > TEXT_CHARACTERS_MAX:
        raise CommandRefused(f"a text of a schedule has more than {TEXT_CHARACTERS_MAX} characters")
    return who


def _skipped(skipped_row: Any) -> Skipped | None:
    match skipped_row:
        case None:
            return None
        case [int(from_ms), int(before_ms), str(why)] if 0 <= from_ms < before_ms <= TIME_MS_MAX + 1:
            return Skipped(from_ms, before_ms, _text(why))
        case _:
            raise CommandRefused("malformed report of skipped fire times")


def _firings(flat: list[Any]) -> tuple[Firing, ...]:
    """Decode a list in which fire times and keys alternate."""
    if len(flat) % 2 or any(type(number) is not int for number in flat):
        raise CommandRefused("malformed firings")
    return tuple(map(Firing, flat[::2], flat[1::2]))


def _pieces(number: int, states: Sequence[ScheduleState]) -> Iterator[bytes]:
    """Yield the pieces of a snapshot: first the last schedule number that was assigned, and then the states."""
    yield bytes(msgpack.packb(number))
    for start in range(0, len(states), PIECE_ROWS):
        yield bytes(msgpack.packb([state_row(state) for state in states[start : start + PIECE_ROWS]]))
