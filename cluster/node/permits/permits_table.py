"""The replicated table of the named limits' usage.

The table does not know the limits. Each command names the subjects and their sizes, and the table grants what fits. It
is `[OPCODE, session, number, now_ms, updates, takes]`:

- An *update* is `[subject, held, spent, places]`: the units that the session now holds, pairs of an expiry time and the
  units that it has spent, and pairs of a waiter and the units that it needs, where 0 leaves the line. Since version
  0.5, the spent units may be negative, as a refund. A snapshot then ends with an empty piece.
- A *take* is `[waiter, needs, costs]`: its position in the lines, `[subject, size, is_weighted]` for each limit, and
  the cost of each task. A waiter with that number leaves the lines.

The answer says for each take how many of its first tasks were granted. A session numbers its commands, and repeats each
until it has the answer. Only the first copy takes effect.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, chain, takewhile
from typing import Any

import msgpack

from quorate.cluster.node.limits.limit_pauses import LimitPauses
from quorate.cluster.node.permits.needs import period_ms_of, units_of
from quorate.cluster.node.permits.rate_clock import RateClock
from quorate.cluster.node.permits.usage import NUMBER_MAX, UNUSED, Usage, from_row, to_row
from quorate.consensus import CommandRefused, Context

OPCODE = 81
SUBJECTS_MAX = 1_000_000  # further subjects are granted nothing until others have become idle
SWEPT_PER_ROW, SWEPT_IF_EMPTY = 4, 1000  # how many subjects a command examines, to remove the idle ones
CHANGES_MAX = 10_000
EVERYTHING = ""  # among the changed subjects, stands for all subjects
PIECE_SUBJECTS = 2000
_SUBJECT = re.compile(r"(0|[1-9][0-9]{0,5}):.{1,600}", re.DOTALL)


@dataclass(slots=True)
class _Session:
    """The number and answer of a session's last command, and the subjects in which it holds units or has a place.

    `sent_ms` is the time in that command. Snapshots do not have it, so no answer may depend on it.
    """

    number: int = 0
    answer: list[int] = field(default_factory=list)
    subjects: set[str] = field(default_factory=set)
    sent_ms: int = 0


class PermitsTable:
    """Stores the `Usage` of each subject. Any thread may call the methods that change nothing.

    Attributes:
        on_change: Called on the ledger's thread after each command. It must not block.
        newest_ms: The latest time that an open session has sent. Not replicated.
        clock: This node's clock for reading the table. The table itself never uses it.
        pauses: The table of paused limits, which only the nodes consult. The ledger needs both tables.
    """

    name = "permits"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self) -> None:
        self.is_unused = True
        self._has_refunds = False
        self.newest_ms = 0
        self.clock = RateClock()
        self.pauses = LimitPauses(on_resume=self._wake_all)
        self._changes: tuple[int, list[str]] = 0, []  # how many were forgotten, and the subjects changed since
        self.on_change: Callable[[], None] = lambda: None
        self._usages: OrderedDict[str, Usage] = OrderedDict()  # in the order in which they are swept
        self._sessions: dict[int, _Session] = {}

    def usage(self, subject: str) -> Usage:
        return self._usages.get(subject, UNUSED)

    def sessions(self) -> list[int]:
        """Return the sessions that hold units or have places. The next command removes the closed ones."""
        return [number for number, session in list(self._sessions.items()) if session.subjects]

    def last_command(self, session: int) -> tuple[int, list[str]]:
        """Return the number of a session's last command, and the subjects in which it holds units or has a place."""
        known = self._sessions.get(session) or _Session()
        return known.number, sorted(known.subjects)

    def changes_after(self, seen: int) -> tuple[int, list[str]]:
        """Return the number of changes so far, and the subjects of those after the first `seen`."""
        forgotten, subjects = self._changes
        recent = subjects[max(0, seen - forgotten) :]
        return max(seen, forgotten) + len(recent), recent if seen >= forgotten else [EVERYTHING]

    def has_room_for(self, subject: str) -> bool:
        return len(self._usages) < SUBJECTS_MAX or subject in self._usages

    def apply(self, command: list[Any], context: Context) -> Any:
        if not _is_valid(command):
            raise CommandRefused("malformed request for permits")
        _, session, number, now_ms, updates, takes = command
        self.is_unused = False
        for closed in [each for each in self._sessions if not context.sessions.open(each)]:
            for subject in sorted(self._sessions.pop(closed).subjects):
                self._store(subject, self.usage(subject).without_session(closed, period_ms_of(subject), now_ms))
        answer = [0] * len(takes)
        if context.sessions.open(session):
            known = self._sessions.setdefault(session, _Session())
            if number > known.number:
                known.sent_ms = now_ms
                self.newest_ms = max(each.sent_ms for each in self._sessions.values())
                for update in updates:
                    self._update(session, now_ms, *update)
                known.number, known.answer = number, [self._take(session, now_ms, *take) for take in takes]
            if number == known.number:
                answer = known.answer
        self._sweep(SWEPT_PER_ROW * (len(updates) + len(takes)) or SWEPT_IF_EMPTY, now_ms)
        self.on_change()
        return answer

    def freeze(self) -> Iterator[bytes]:
        sessions = [[number, each.number, each.answer] for number, each in self._sessions.items()]
        usages = list(self._usages.items())
        pieces = (usages[first : first + PIECE_SUBJECTS] for first in range(0, len(usages), PIECE_SUBJECTS))
        rows = ([[subject, *to_row(usage)] for subject, usage in piece] for piece in pieces)
        return (bytes(msgpack.packb(piece)) for piece in chain([sessions], rows, [[]] * self._has_refunds))

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        head, *rest = map(msgpack.unpackb, pieces) if pieces else [[]]
        rows, self._has_refunds = chain.from_iterable(rest), [] in rest
        usages = OrderedDict((subject, from_row(period_ms_of(subject), *row)) for subject, *row in rows)
        sessions = {session: _Session(number, answer) for session, number, answer in head}
        for subject, usage in usages.items():
            for session in (*usage.held, *(session for _, session in usage.line)):
                sessions[session].subjects.add(subject)
        self._usages, self._sessions, self.is_unused = usages, sessions, not pieces
        self.newest_ms = max((usage.spent_ms for usage in usages.values()), default=0)
        self._wake_all()

    def _wake_all(self) -> None:
        self._note_change(EVERYTHING)
        self.on_change()

    def _update(
        self, session: int, now_ms: int, subject: str, held: int, spent: list[list[int]], places: list[list[int]]
    ) -> None:
        usage = self.usage(subject).with_held(session, held)
        for expiry_ms, units in spent:
            self._has_refunds |= units < 0
            usage = usage.with_spent(expiry_ms, units, period_ms_of(subject), now_ms)
        for waiter, units in places if self.has_room_for(subject) else ():
            usage = usage.with_place((waiter, session), units)
        self._store_own(session, subject, usage, now_ms)

    def _take(self, session: int, now_ms: int, waiter: int, needs: list[list[Any]], costs: list[int]) -> int:
        """Grant as many of the first tasks as fit into all of their limits, and return that number."""
        place, granted = (waiter, session), len(costs)
        units = [[units_of(cost, size, is_weighted=is_weighted) for cost in costs] for _, size, is_weighted in needs]
        for (subject, size, _), wanted in zip(needs, units, strict=True):
            free = self.usage(subject).free(size, now_ms, place) if self.has_room_for(subject) else 0
            granted = min(granted, count_fitting(wanted, free))
        for (subject, *_), wanted in zip(needs, units, strict=True):
            usage = self.usage(subject).with_place(place, 0)
            usage = usage.with_held(session, usage.held.get(session, 0) + sum(wanted[:granted]))
            self._store_own(session, subject, usage, now_ms)
        return granted

    def _store_own(self, session: int, subject: str, usage: Usage, now_ms: int) -> None:
        subjects = self._sessions[session].subjects
        is_involved = session in usage.held or any(each == session for _, each in usage.line)
        (subjects.add if is_involved else subjects.discard)(subject)
        self._store(subject, UNUSED if usage.is_idle(now_ms) else usage)

    def _store(self, subject: str, usage: Usage) -> None:
        if usage is UNUSED:
            self._usages.pop(subject, None)
        else:
            self._usages[subject] = usage
        self._note_change(subject)

    def _note_change(self, subject: str) -> None:
        forgotten, subjects = self._changes
        subjects.append(subject)
        if len(subjects) >= 2 * CHANGES_MAX:
            self._changes = forgotten + CHANGES_MAX, subjects[CHANGES_MAX:]

    def _sweep(self, count: int, now_ms: int) -> None:
        for _ in range(min(count, len(self._usages))):
            subject = next(iter(self._usages))
            if self._usages[subject].is_idle(now_ms):
                del self._usages[subject]
            else:
                self._usages.move_to_end(subject)


def count_fitting(units: Sequence[int], free: int) -> int:
    """Return how many of the first tasks fit, given the units of each."""
    return sum(1 for _ in takewhile(free.__ge__, accumulate(units)))


def _is_valid(command: list[Any]) -> bool:
    match command:
        case [_, session, number, now_ms, list(updates), list(takes)] if _are_numbers([session, number, now_ms]):
            return all(map(_is_update, updates)) and all(map(_is_take, takes))
    return False


def _is_update(row: object) -> bool:
    match row:
        case [str(subject), held, list(spent), list(places)] if _SUBJECT.fullmatch(subject) and _are_numbers([held]):
            return all(_is_pair(pair, -NUMBER_MAX) for pair in spent) and all(_is_pair(pair, 0) for pair in places)
    return False


def _is_pair(row: object, units_min: int) -> bool:
    match row:
        case [number, units] if type(units) is int:
            return _are_numbers([number]) and units_min <= units <= NUMBER_MAX
    return False


def _is_take(row: object) -> bool:
    match row:
        case [waiter, list(needs), list(costs)] if _are_numbers([waiter, *costs]):
            return all(map(_is_need, needs))
    return False


def _is_need(row: object) -> bool:
    match row:
        case [str(subject), size, bool()]:
            return _SUBJECT.fullmatch(subject) is not None and _are_numbers([size])
    return False


def _are_numbers(values: Sequence[object]) -> bool:
    return all(type(value) is int and 0 <= value <= NUMBER_MAX for value in values)
