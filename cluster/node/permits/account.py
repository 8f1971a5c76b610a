"""A node's side of the permits table: what its session holds, and what it has yet to tell the ledger.

One command is in flight at a time, and all changes that occur meanwhile go into the next. `free` predicts the ledger's
answer from the local replica, so a node sends a take only when it is likely to be granted.

Short tasks would still cost a command each, so two changes are sent late or never:

- *Spare* units were freed here, and the ledger still counts them as this session's. The next task can reuse them
  without a command. For one *time slice* after a grant, it may do so even if other nodes are waiting.
- A new place stays *unlisted* for a moment while the session holds units of its subject, because those may serve it.

The methods take the node's wall clock as `wall_ms`, and convert it to the rate clock (`rate_clock.py`).
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Any, NamedTuple

from quorate.cluster.node.counters import add_count
from quorate.cluster.node.limits.limit_pauses import FOREVER_MS
from quorate.cluster.node.permits.needs import Need, period_ms_of
from quorate.cluster.node.permits.permits_table import OPCODE, PermitsTable
from quorate.cluster.node.permits.usage import expiry_of
from quorate.cluster.values.log.records import RawRecords

ROWS_BYTES = 12_000  # for the updates of one command, and again for its takes; the ledger accepts 50,000
REPEAT_S = 0.1
TIME_SLICE_S = 0.25
LISTED_AFTER_MS = 100
STARTED_MS = 500  # by then, a task that a worker has received has started or was returned
SPARE_KEPT_S = 0.1  # the longest wait for a borrowed task that could reuse spare units


class Take(NamedTuple):
    """A request for the permits of `records`, which have these `costs`. `waiter` is its position in the lines.

    With `is_claimed`, the tasks are in flight already and wait only for their permits.
    """

    records: RawRecords
    costs: Sequence[int]
    needs: Sequence[Need]
    waiter: int
    is_claimed: bool = False


@dataclass(slots=True)
class _Update:
    """The unsent changes of one subject: spent units by expiry time, and the units of places by waiter."""

    spent: Counter[int] = field(default_factory=Counter)
    places: dict[int, int] = field(default_factory=dict)


@dataclass(slots=True)
class _Sent:
    """The command in flight. If it has failed, it is repeated at `repeat_s`."""

    command: list[Any]
    updates: dict[str, _Update]
    takes: list[Take]
    repeat_s: float | None = None


class Account:
    """The units and places of one session at a time.

    Attributes:
        session: The session, or 0 before the node has one.
        wall_ms: The wall-clock time of the last `tick`.
        changed: The subjects in which this node has freed units. The caller clears it.
    """

    def __init__(self, table: PermitsTable) -> None:
        self.table = table
        self.clock = table.clock
        self.session = 0
        self.wall_ms = 0
        self.changed: set[str] = set()
        self._reused: list[Take] = []
        self._now = 0.0
        self._numbers = count(1)
        self._last_position = 0
        self._held: Counter[str] = Counter()
        self._unconfirmed: Counter[str] = Counter()  # units that are requested or spent, and not yet in the replica
        self._spare: Counter[str] = Counter()
        self._spare_since_s: dict[str, float] = {}
        self._slice_ends_s: dict[str, float] = {}
        self._places: dict[str, dict[int, int]] = {}  # the units of this session's places, by subject and waiter
        self._unlisted: dict[tuple[str, int], None] = {}  # an ordered set of subjects and waiters
        self._updates: dict[str, _Update] = {}
        self._takes: deque[Take] = deque()
        self._sent: _Sent | None = None
        self._needs_upkeep = False

    def __bool__(self) -> bool:
        """Return whether there is anything to send or to wait for."""
        return bool(self._updates or self._spare or self._unlisted or self._takes or self._sent or self._needs_upkeep)

    def takes(self) -> Iterable[Take]:
        """Return the takes that have no answer yet."""
        return (*self._sent.takes, *self._takes) if self._sent else self._takes

    def open(self, session: int) -> list[Take]:
        """Start again in another session. Return the takes that will get no answer."""
        abandoned, self.session, self._sent = list(self.takes()), session, None
        spare = self._spare, self._spare_since_s, self._slice_ends_s
        for part in (self._held, self._unconfirmed, *spare, self._places, self._unlisted, self._updates, self._takes):
            part.clear()
        self._needs_upkeep = not self.table.is_unused  # the other nodes answer if this one's clock is behind
        self._take_over()
        return abandoned

    def _take_over(self) -> None:
        """Settle what the session has from a worker's previous host, except the units that `keep` then asks for."""
        number, subjects = self.table.last_command(self.session)
        self._numbers = count(max(number + 1, next(self._numbers)))
        for subject in subjects:
            usage, period_ms = self.table.usage(subject), period_ms_of(subject)
            self._update(subject).places |= {waiter: 0 for waiter, session in usage.line if session == self.session}
            if held := usage.held.get(self.session, 0):
                self._held[subject] = held
                if period_ms:  # some of the tasks may be about to start
                    self.spend(subject, held, held, expiry_of(self.clock.at(self.wall_ms) + STARTED_MS, period_ms))
                else:
                    self.release(subject, held)

    def keep(self, subject: str, units: int) -> bool:
        """Use spare units for a task that is already running, and return whether there were enough."""
        if self._spare[subject] < units:
            return False
        self._held[subject] += units
        add_count(self._spare, subject, -units)
        if subject not in self._spare:
            del self._spare_since_s[subject]
        return True

    def tick(self, now: float, wall_ms: int) -> None:
        """Advance the rate clock. Call this before any other method is given this `wall_ms`."""
        self._now, self.wall_ms = now, wall_ms
        if self.clock.tick(now, wall_ms, max(self.table.newest_ms, self.table.pauses.newest_ms)):
            self.request_upkeep()

    def next_position(self, wall_ms: int) -> int:
        """Return a number for a new waiter or take, which puts it behind all earlier ones in every line."""
        self._last_position = max(self._last_position + 1, 1000 * self.clock.at(wall_ms))
        return self._last_position

    def free(self, need: Need, wall_ms: int, waiter: int = 0) -> int:
        """Return the units that a waiter, or a newcomer, could get. The result may be negative."""
        grantable = self.grantable(need, wall_ms, waiter)
        return max(grantable, self.reusable(need, wall_ms, waiter)) if need.subject in self._spare else grantable

    def grantable(self, need: Need, wall_ms: int, waiter: int = 0) -> int:
        """Return the units that the ledger would grant."""
        ahead = self.table.usage(need.subject).ahead_of((waiter, self.session) if waiter else None)
        return self._unused(
            need, wall_ms, waiter, sum(units for (_, session), units in ahead if session != self.session)
        )

    def reusable(self, need: Need, wall_ms: int, waiter: int = 0) -> int:
        """Return the spare units that a waiter, or a newcomer, may reuse."""
        if not (spare := self._spare[need.subject]):
            return 0
        is_in_slice = self._now < self._slice_ends_s.get(need.subject, 0.0)
        return min(
            spare, self._unused(need, wall_ms, waiter, 0) if is_in_slice else self.grantable(need, wall_ms, waiter)
        )

    def _unused(self, need: Need, wall_ms: int, waiter: int, reserved: int) -> int:
        """Return the units that are not in use, less `reserved` and those of this session's places before `waiter`."""
        subject = need.subject
        if not self.table.has_room_for(subject) or self.closed_until_ms(need, wall_ms):
            return 0
        usage, places = self.table.usage(subject), self._places.get(subject, {})
        used_elsewhere = usage.used(self.clock.at(wall_ms)) - usage.held.get(self.session, 0)
        reserved += sum(units for number, units in places.items() if not waiter or number < waiter)
        return need.size - used_elsewhere - self._held[subject] - self._unconfirmed[subject] - reserved

    def free_at_ms(self, need: Need, missing: int, wall_ms: int) -> int | None:
        """Return the wall-clock time at which `free` may have grown by `missing`, or None if time is not enough."""
        if until_ms := self.closed_until_ms(need, wall_ms):
            return None if until_ms == FOREVER_MS else until_ms
        expiry_ms = self.table.usage(need.subject).expiry_ms(missing, self.clock.at(wall_ms))
        return None if expiry_ms is None else self.clock.to_wall_ms(expiry_ms)

    def closed_until_ms(self, need: Need, wall_ms: int) -> int:
        """Return the wall-clock time at which a paused limit opens, `FOREVER_MS` if it has none, or 0 if it is open."""
        pauses = self.table.pauses
        until_ms = pauses.until_ms(need.name, need.tenant, self.clock.at(wall_ms)) if pauses else 0
        return until_ms if until_ms in (0, FOREVER_MS) else self.clock.to_wall_ms(until_ms)

    def request(self, take: Take) -> None:
        self._takes.append(take)
        for need in take.needs:
            self._unconfirmed[need.subject] += sum(map(need.units, take.costs))
            self._forget_place(need.subject, take.waiter)
            if need.subject in self._updates:  # an unsent place could arrive after the take that must remove it
                self._updates[need.subject].places.pop(take.waiter, None)

    def reuse(self, take: Take) -> None:
        """Grant a take whose units are all `reusable`."""
        self._reused.append(take)
        for need in take.needs:
            self.keep(need.subject, sum(map(need.units, take.costs)))
            self.set_place(need.subject, take.waiter, 0)

    def take_reused(self) -> list[Take]:
        """Return the takes that `reuse` has granted since the last call."""
        reused = self._reused
        self._reused = []
        return reused

    def release(self, subject: str, units: int) -> None:
        """Free held units."""
        add_count(self._held, subject, -units)
        self._spare[subject] += units
        self._spare_since_s.setdefault(subject, self._now)
        self.changed.add(subject)

    def spend(self, subject: str, held: int, units: int, expiry_ms: int) -> None:
        """Replace `held` units with spent ones that expire at `expiry_ms`. Negative `units` are a refund."""
        add_count(self._held, subject, -held)
        add_count(self._update(subject).spent, expiry_ms, units)
        add_count(self._unconfirmed, subject, units)

    def set_place(self, subject: str, waiter: int, units: int) -> None:
        """Join a subject's line or change the place's units. 0 leaves the line."""
        is_listed = waiter in self._places.get(subject, ()) and (subject, waiter) not in self._unlisted
        if is_listed:
            self._update(subject).places[waiter] = units
        elif units:
            self._unlisted[subject, waiter] = None
        if units:
            self._places.setdefault(subject, {})[waiter] = units
        else:
            self._forget_place(subject, waiter)
        self.changed.add(subject)

    def _forget_place(self, subject: str, waiter: int) -> None:
        self._unlisted.pop((subject, waiter), None)
        if (places := self._places.get(subject)) is not None:
            places.pop(waiter, None)
            if not places:
                del self._places[subject]

    def request_upkeep(self) -> None:
        """Send a command even if it is empty, so that the table removes closed sessions and idle subjects."""
        self._needs_upkeep = True

    def next_command(self, now: float, wall_ms: int, *, awaits_loan: bool = False) -> tuple[int, list[Any]] | None:
        """Return the number of the command to send now and the command, if there is one.

        `awaits_loan` says whether this node has asked to borrow a limited task.
        """
        if self._sent is None and self and self.session:
            self._add_due_updates(now, self.clock.at(wall_ms), may_keep_spare=awaits_loan and not self._takes)
            if not (self._updates or self._takes or self._needs_upkeep):
                return None
            self._sent = self._build(self.clock.at(wall_ms))
        elif self._sent is None or self._sent.repeat_s is None or now < self._sent.repeat_s:
            return None
        self._sent.repeat_s = None
        return self._sent.command[2], self._sent.command

    def answered(self, number: int, granted: Sequence[int] | None, now: float) -> list[tuple[Take, int]]:
        """Apply the answer to a command, or None if it failed. Return each take with the number of granted tasks."""
        sent = self._sent
        if sent is None or sent.command[2] != number:  # from an earlier session
            return []
        if granted is None:
            sent.repeat_s = now + REPEAT_S
            return []
        self._sent = None
        for subject, update in sent.updates.items():
            add_count(self._unconfirmed, subject, -update.spent.total())
            self.changed.add(subject)
        answers = list(zip(sent.takes, granted, strict=True))
        for take, tasks in answers:
            for need in take.needs:
                add_count(self._unconfirmed, need.subject, -sum(map(need.units, take.costs)))
                self.changed.add(need.subject)
                if tasks:
                    self._held[need.subject] += sum(map(need.units, take.costs[:tasks]))
                    self._slice_ends_s[need.subject] = now + TIME_SLICE_S
        return answers

    def _add_due_updates(self, now: float, now_ms: int, *, may_keep_spare: bool) -> None:
        for subject, since_s in self._spare_since_s.items():
            if not may_keep_spare or now >= since_s + SPARE_KEPT_S:
                self._update(subject)
        for subject, waiter in list(self._unlisted):
            may_be_served = subject in self._held or (subject in self._spare and subject not in self._updates)
            if not may_be_served or now_ms >= waiter // 1000 + LISTED_AFTER_MS:
                del self._unlisted[subject, waiter]
                self._update(subject).places[waiter] = self._places[subject][waiter]

    def _update(self, subject: str) -> _Update:
        return self._updates.get(subject) or self._updates.setdefault(subject, _Update())

    def _build(self, now_ms: int) -> _Sent:
        updates: dict[str, _Update] = {}
        size = 0
        for subject, update in self._updates.items():
            updates[subject] = update
            if (size := size + _row_bytes([subject], 2 * (len(update.spent) + len(update.places)))) > ROWS_BYTES:
                break
        for subject in updates:
            del self._updates[subject], self._spare[subject]
            self._spare_since_s.pop(subject, None)
            if subject not in self._held:
                self._slice_ends_s.pop(subject, None)
        takes: list[Take] = []
        size = 0
        while self._takes and size <= ROWS_BYTES:
            takes.append(take := self._takes.popleft())
            size += _row_bytes([need.subject for need in take.needs], len(take.costs))
        update_rows = [
            [subject, self._held[subject], list(map(list, each.spent.items())), list(map(list, each.places.items()))]
            for subject, each in updates.items()
        ]
        take_rows = [
            [take.waiter, [[need.subject, need.size, need.limit.weighted] for need in take.needs], list(take.costs)]
            for take in takes
        ]
        self._needs_upkeep = False
        return _Sent([OPCODE, self.session, next(self._numbers), now_ms, update_rows, take_rows], updates, takes)


def _row_bytes(subjects: Sequence[str], numbers: int) -> int:
    """Return an upper bound for the encoded size of a row."""
    return sum(len(subject.encode()) + 25 for subject in subjects) + 10 * numbers
