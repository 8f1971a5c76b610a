"""The replicated table that merges debounced submits into one task.

A *burst* consists of the submits that share a task. While the burst is *open*, each further submit with its debounce
key joins it, and stores its own record under the task's key. The records are numbered by *revision*, and a record is
*superseded* once a higher revision is known to be in Kafka. Before the task may start, its burst is *closed*: one
revision is chosen permanently, and the next submit opens a new burst. Closing appends the task to the order of its
debounce key (`task_order.py`), and waits until that order is empty. So one task runs while one collects the submits.

A submit takes three steps (`submitting/debounced_store.py`):

1. *Join* the open burst, or open one, and receive the task's key and a revision.
2. Store the record in Kafka.
3. *Confirm* the revision. This fails if the burst has been closed at a lower one, and the submit then starts again.

A confirmed submit is therefore covered by a run that starts after its join. A submitter that dies supersedes nothing.

In the code, `order` is the hash of a handler and a debounce key, `key` is the ID of a burst's task, and a *submit key*
is the ID under which a client repeats a submit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any, NamedTuple, Protocol

import msgpack

from quorate.consensus import CommandRefused, Context, Outcome
from quorate.consensus.ledger.packed.packed_map import PackedMap
from quorate.consensus.ledger.packed.sharded_bitmap import from_ranges

OPCODE = 73
REOPEN_OPCODE = 83
ROWS_MAX = 1000  # per command, at 37 bytes or less each
BURSTS_MAX = 2_000_000  # no burst is opened while the table has this many
SUBMIT_KEYS_MAX = 500_000  # per generation
NUMBER_MAX = 2**63 - 1
ABANDONED_AFTER_MS = 60_000  # a burst without a confirmed record ends this long after its last join
_HAS_REOPENED = 4  # the label of a snapshot piece that follows the four maps

Revision = tuple[int, int, int]  # an order, the key of a burst's task, and a revision


class Burst(NamedTuple):
    """One burst. Times are Unix milliseconds by the submitters' clocks.

    Attributes:
        order: The order that its task joins.
        issued: The highest revision that was handed out.
        stored: The highest revision that is known to be in Kafka, or 0. In a closed burst, the revision that runs.
        deadline_ms: The latest due time of its records, or 0 if there is none.
        opened_ms: The time of the first join.
        joined_ms: The time of the last join.
    """

    order: int
    issued: int = 0
    stored: int = 0
    deadline_ms: int = 0
    opened_ms: int = 0
    joined_ms: int = 0
    is_closed: bool = False

    def is_abandoned(self, now_ms: int) -> bool:
        return not self.stored and now_ms - self.joined_ms >= ABANDONED_AFTER_MS


class Joined(NamedTuple):
    """The answer to a join. `key` is 0 if the table is full, and `revision` is 0 if the submit was confirmed before."""

    key: int
    revision: int = 0
    deadline_ms: int = 0
    opened_ms: int = 0


class Orders(Protocol):
    """The part of `OrderTable` that closing a burst needs."""

    def is_idle(self, order: int, context: Context) -> bool: ...

    def enqueue(self, order: int, key: int, context: Context) -> None: ...

    def dequeue(self, order: int, key: int, context: Context) -> None: ...


def join(rows: Iterable[tuple[int, int, int]], now_ms: int) -> list[Any]:
    """Return the command for step 1. A row is (order, submit key or 0, maximum delay in ms or 0). See `Joined`."""
    return [OPCODE, "join", list(map(list, rows)), now_ms]


def confirm(rows: Iterable[tuple[int, int, int]]) -> list[Any]:
    """Return the command for step 3. A row is (key, revision, submit key or 0), and its answer is true if accepted."""
    return [OPCODE, "confirm", list(map(list, rows))]


def close(rows: Iterable[Revision], *, is_forced: bool = False) -> list[Any]:
    """Return the command that closes bursts at stored revisions. Unless forced, it skips those whose order is busy."""
    return [OPCODE, "close", list(map(list, rows)), is_forced]


def reopen(rows: Iterable[tuple[int, int, int, int]]) -> list[Any]:
    """Return the command that restores open bursts. A row is a stored `Revision` and the time of the first join."""
    return [REOPEN_OPCODE, "reopen", list(map(list, rows))]


def drop(rows: Iterable[Revision]) -> list[Any]:
    """Return the command that removes bursts whose records are lost, unless they have stored another revision."""
    return [OPCODE, "drop", list(map(list, rows))]


def cancel(keys: Iterable[int]) -> list[Any]:
    """Return the command that cancels the tasks of those of these bursts that are open, and so have never started."""
    return [OPCODE, "cancel", [[key] for key in keys]]


def forget(keys: Iterable[int], now_ms: int) -> list[Any]:
    """Return the command that removes those of these bursts that have finished or were abandoned."""
    return [OPCODE, "forget", [[key] for key in keys], now_ms]


def age() -> list[Any]:
    """Return the command that starts a new generation of submit keys, and forgets the one before the last."""
    return [OPCODE, "age"]


class BurstTable:
    """Stores the bursts whose tasks have not finished. All commands are safe to repeat. Any thread may read.

    The table issues the keys of the tasks itself. A burst thus never takes the key of an earlier one.
    """

    name = "bursts"
    version = 1
    opcodes = (OPCODE, REOPEN_OPCODE)

    def __init__(self, orders: Orders) -> None:
        self._orders = orders
        self._bursts: PackedMap[int] = PackedMap()  # by key
        self._open: PackedMap[int] = PackedMap()  # by order, the key of its open burst
        # By submit key, the key of the task that covers a confirmed submit. A late copy of that request must not
        # replace the arguments of a newer one. There are two generations, so that old entries are freed in one step.
        self._covered: PackedMap[int] = PackedMap()
        self._covered_before: PackedMap[int] = PackedMap()
        self.is_unused = True
        self._has_reopened = False

    def __len__(self) -> int:
        return len(self._bursts)

    @property
    def submit_keys(self) -> int:
        """The number of remembered submit keys."""
        return len(self._covered) + len(self._covered_before)

    def get(self, key: int) -> Burst | None:
        fields = self._bursts.get(key)
        return None if fields is None else Burst(*fields)

    def items(self) -> Iterator[tuple[int, Burst]]:
        return ((key, Burst(*fields)) for key, fields in self._bursts.items())

    def has_open(self, order: int) -> bool:
        """Return whether a burst collects submits for this order. The order does not list its task yet."""
        return self._open.get(order) is not None

    def is_superseded(self, key: int, revision: int) -> bool:
        """Return whether this record will never run. That stays true, so an outdated replica may be asked."""
        if not revision or (burst := self.get(key)) is None:
            return False
        return revision != burst.stored if burst.is_closed else revision < burst.stored

    def is_chosen(self, key: int, revision: int) -> bool:
        """Return whether the task's burst is closed at this revision."""
        return (burst := self.get(key)) is not None and burst.is_closed and burst.stored == revision

    def apply(self, command: list[Any], context: Context) -> list[Any]:
        answers: list[Any] = []
        match command:
            case [int(), "join", list(rows), now_ms] if _are_joins(rows) and _is_number(now_ms):
                answers = [list(self._join(*row, now_ms=now_ms, context=context)) for row in rows]
            case [int(), "confirm", list(rows)] if _are_rows(rows, 3):
                answers = [self._confirm(*row, context=context) for row in rows]
            case [int(), "close", list(rows), bool(is_forced)] if _are_rows(rows, 3) and all(map(all, rows)):
                for row in rows:
                    self._close(*row, is_forced=is_forced, context=context)
            case [int(), "drop", list(rows)] if _are_rows(rows, 3):
                for _, key, revision in rows:
                    self._drop(key, revision, context)
            case [int(), "cancel", list(rows)] if _are_rows(rows, 1):
                for [key] in rows:
                    self._cancel(key, context)
            case [int(), "forget", list(rows), now_ms] if _are_rows(rows, 1) and _is_number(now_ms):
                for [key] in rows:
                    self._forget(key, now_ms, context)
            case [opcode, "reopen", list(rows)] if (
                opcode == REOPEN_OPCODE and _are_rows(rows, 4) and all(all(row[:3]) for row in rows)
            ):
                for row in rows:
                    self._reopen(*row, context=context)
                self._has_reopened = True
            case [int(), "age"]:
                self._age()
            case _:
                raise CommandRefused("malformed command for debounced tasks")
        self.is_unused = False
        return answers

    def _join(self, order: int, submit_key: int, max_delay_ms: int, *, now_ms: int, context: Context) -> Joined:
        if covering_key := self._covered.get(submit_key) or self._covered_before.get(submit_key):
            return Joined(covering_key)
        key = self._open_key(order, now_ms, context)
        if not key:
            if len(self._bursts) >= BURSTS_MAX:
                return Joined(0)
            key = context.blocks.reserve(1)
            self._open.put(order, key)
        burst = self.get(key) or Burst(order, opened_ms=now_ms)
        deadlines = burst.deadline_ms, max_delay_ms and min(now_ms + max_delay_ms, NUMBER_MAX)
        deadline_ms = min(filter(None, deadlines), default=0)
        revision, opened_ms = burst.issued + 1, burst.opened_ms
        self._bursts.put(key, Burst(order, revision, burst.stored, deadline_ms, opened_ms, joined_ms=now_ms))
        return Joined(key, revision, deadline_ms, opened_ms)

    def _open_key(self, order: int, now_ms: int, context: Context) -> int:
        """Return the key of the burst that a submit may join, or 0."""
        key: int = self._open.get(order) or 0
        if (burst := self.get(key)) is None or key in context.executed:  # the task may have been cancelled
            return 0
        if burst.stored and 0 < burst.deadline_ms <= now_ms:
            # Continuous submits would supersede each record before a dispatcher could close the burst at it.
            self._close(order, key, burst.stored, is_forced=False, context=context)
        return self._open.get(order) or 0

    def _confirm(self, key: int, revision: int, submit_key: int, *, context: Context) -> bool:
        burst = self.get(key)
        if burst is None or not 0 < revision <= burst.issued:
            return False
        if burst.is_closed:
            is_accepted = revision <= burst.stored
        elif is_accepted := key not in context.executed:
            self._bursts.put(key, burst._replace(stored=max(burst.stored, revision)))
        if is_accepted and submit_key:
            if len(self._covered) >= SUBMIT_KEYS_MAX:
                self._age()
            self._covered.put(submit_key, key)
        return is_accepted

    def _close(self, order: int, key: int, revision: int, *, is_forced: bool, context: Context) -> None:
        burst = self.get(key) or Burst(order)  # a stored task must run even if the table has lost its burst
        if burst.is_closed or revision < burst.stored or key in context.executed:
            return
        if is_forced or self._orders.is_idle(burst.order, context):
            self._bursts.put(key, burst._replace(stored=revision, is_closed=True))
            self._end_joining(key, burst)
            self._orders.enqueue(burst.order, key, context)

    def _reopen(self, order: int, key: int, revision: int, opened_ms: int, *, context: Context) -> None:
        burst = self.get(key) or Burst(order, opened_ms=opened_ms, joined_ms=opened_ms)
        if not (burst.is_closed or key in context.executed):
            self._bursts.put(
                key, burst._replace(issued=max(burst.issued, revision), stored=max(burst.stored, revision))
            )
            self._open.put(burst.order, max(key, self._open.get(burst.order) or 0))

    def _drop(self, key: int, revision: int, context: Context) -> None:
        if (burst := self.get(key)) is not None and burst.stored == revision:
            self._remove(key, burst)
            if burst.is_closed:
                self._orders.dequeue(burst.order, key, context)

    def _cancel(self, key: int, context: Context) -> None:
        if (burst := self.get(key)) is not None and not burst.is_closed:
            context.executed.mark(from_ranges([key, key + 1]), Outcome.CANCELLED)
            self._remove(key, burst)

    def _forget(self, key: int, now_ms: int, context: Context) -> None:
        if (burst := self.get(key)) is None:
            return
        if burst.is_abandoned(now_ms):
            # No submit was accepted. An unconfirmed record must not run after the later bursts of its debounce key.
            self._cancel(key, context)
        elif key in context.executed:
            self._remove(key, burst)

    def _remove(self, key: int, burst: Burst) -> None:
        self._bursts.remove(key)
        self._end_joining(key, burst)

    def _end_joining(self, key: int, burst: Burst) -> None:
        if self._open.get(burst.order) == key:
            self._open.remove(burst.order)

    def _age(self) -> None:
        self._covered, self._covered_before = PackedMap(), self._covered

    def _maps(self) -> tuple[PackedMap[int], ...]:
        return self._bursts, self._open, self._covered, self._covered_before

    def freeze(self) -> Iterator[bytes]:
        """Return the pieces of a snapshot. Each is labeled with the number of its map."""
        parts = [part.freeze() for part in self._maps()]
        labeled = ([number, piece] for number, pieces in enumerate(parts) for piece in pieces)
        return (bytes(msgpack.packb(piece)) for piece in chain(labeled, [[_HAS_REOPENED, b""]] * self._has_reopened))

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        labeled = [msgpack.unpackb(piece) for piece in pieces]
        for number, part in enumerate(self._maps()):
            part.load([piece for label, piece in labeled if label == number])
        self.is_unused, self._has_reopened = not version, any(label == _HAS_REOPENED for label, _ in labeled)


def _is_number(value: object) -> bool:
    return type(value) is int and 0 <= value <= NUMBER_MAX


def _are_joins(rows: list[Any]) -> bool:
    return _are_rows(rows, 3) and all(order for order, _, _ in rows)


def _are_rows(rows: list[Any], width: int) -> bool:
    is_table = len(rows) <= ROWS_MAX and all(type(row) is list and len(row) == width for row in rows)
    return is_table and all(map(_is_number, chain.from_iterable(rows)))
