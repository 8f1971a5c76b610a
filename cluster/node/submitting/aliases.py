"""The replicated table that finds a task by its `alias` option, an ID that the application has chosen.

An alias names the task that was last stored with it. Unlike an idempotency key, it never keeps a task from being
created. It lasts until its task has finished and its time has passed, and longer if the task is dead, because operators
look at such tasks later.

A row is either *assigned* during its submit, and then replaces any other, or *offered* afterward. Offers from different
nodes arrive in any order, so an offer replaces only a row with an earlier time. A node raises a row's time above that
of the row that it knows, so clocks decide only between submits that are less than a gathering interval apart.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.node.dependencies.links import DEAD
from quorate.consensus import CommandRefused, Context, Outcome
from quorate.consensus.ledger.packed.packed_map import SHARDS, PackedMap, shard_of

OPCODE = 84
CHANGES_OPCODE = 87
KEPT_MS = 3_600_000  # from the time when the task is due
DEAD_KEPT_MS = 30 * 86_400_000
DEAD_PER_SHARD_MAX = 16  # about a million in all; a shard with more drops its oldest
CLOCK_SKEW_MS = 1000  # an assigned row outranks the earlier offers of a node whose clock is this far ahead
ROWS_MAX = 40  # per command, which may have 50,000 bytes


class AliasRow(NamedTuple):
    """An alias, its task, and when that task is due."""

    alias: str
    key: int
    due_ms: int


class Change(enum.StrEnum):
    """What a command of `AliasChanges` does with each row."""

    OFFER = "offer"
    RELEASE = "release"  # the row's task no longer counts as dead


def alias_commands(rows: Sequence[AliasRow]) -> list[list[Any]]:
    """Return the commands that assign these aliases."""
    return [[OPCODE, part] for part in _parts(rows)]


def change_commands(change: Change, rows: Sequence[AliasRow]) -> list[list[Any]]:
    """Return the commands that offer or release these aliases."""
    return [[CHANGES_OPCODE, change.value, part] for part in _parts(rows)]


def _parts(rows: Sequence[AliasRow]) -> list[list[Any]]:
    return [list(map(list, rows[first : first + ROWS_MAX])) for first in range(0, len(rows), ROWS_MAX)]


def to_offer(row: AliasRow, known: AliasRow) -> AliasRow:
    """Return the row with a time at which it replaces the `known` one."""
    return row._replace(due_ms=max(row.due_ms, known.due_ms + 1))


def to_assign(row: AliasRow, known: AliasRow, now_ms: int) -> AliasRow:
    """Return the row with a time at which no earlier offer replaces it, even one that has replaced `known`."""
    return row._replace(due_ms=max(row.due_ms, now_ms + CLOCK_SKEW_MS, known.due_ms + 2))


class AliasTable:
    """Stores the key and the due time of each alias, and a third item once it is released. Any thread may read.

    Attributes:
        changes: The table that applies the commands which format 7 added.
    """

    name = "aliases"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self) -> None:
        self.changes = AliasChanges(self)
        self._tasks: PackedMap[str] = PackedMap()
        self._assigned = 0  # the number of rows ever applied

    def __len__(self) -> int:
        return len(self._tasks)

    @property
    def is_unused(self) -> bool:
        """Whether the ledger leaves this table out of snapshots."""
        return not self._assigned

    def key_of(self, alias: str) -> int:
        """Return the key of the task that has this alias, or 0. An expired alias is found until it is swept."""
        return self.row_of(alias).key

    def row_of(self, alias: str) -> AliasRow:
        """Return the row of an alias. Its key and its time are 0 if there is none."""
        key, due_ms, *_ = self._tasks.get(alias) or (0, 0)
        return AliasRow(alias, key, due_ms)

    def lacks(self, row: AliasRow) -> bool:
        """Return whether the row's alias names neither its task nor a later one."""
        stored = self.row_of(row.alias)
        return stored.key != row.key and stored.due_ms < row.due_ms

    def apply(self, command: list[Any], context: Context) -> None:
        for row in _rows(command[1:]):
            self._put(row, context)

    def offer(self, row: AliasRow, context: Context) -> None:
        if row.due_ms > self.row_of(row.alias).due_ms:
            self._put(row, context)

    def release(self, row: AliasRow, context: Context) -> None:
        if (stored := self.row_of(row.alias)).key == row.key:
            self._tasks.put(row.alias, [stored.key, stored.due_ms, True])
            self._sweep(shard_of(row.alias), context)

    def _put(self, row: AliasRow, context: Context) -> None:
        self._sweep(self._assigned % SHARDS, context)  # each row sweeps one shard
        self._tasks.put(row.alias, [row.key, row.due_ms])
        self._assigned += 1

    def _sweep(self, shard: int, context: Context) -> None:
        dead: list[tuple[int, int]] = []  # the times and keys of the rows that are kept only because of a dead task

        def is_kept(task: Sequence[int]) -> bool:
            age_ms = context.time_ms - task[1]
            if age_ms < KEPT_MS:
                return True
            outcome: Outcome | None = context.executed.outcome(task[0])
            if outcome in DEAD and age_ms < DEAD_KEPT_MS and len(task) == 2:
                dead.append((task[1], task[0]))
                return True
            return outcome is None

        self._tasks.prune(shard, is_kept)
        if len(dead) > DEAD_PER_SHARD_MAX and not self.changes.is_unused:  # entries of format 6 must replay unchanged
            oldest = set(sorted(dead)[:-DEAD_PER_SHARD_MAX])
            self._tasks.prune(shard, lambda task: (task[1], task[0]) not in oldest)

    def freeze(self) -> Iterator[bytes]:
        return chain([bytes(msgpack.packb(self._assigned))], self._tasks.freeze())

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        """Empty the ledger's list of pieces while loading it, so that memory holds each alias only once."""
        unread = pieces if isinstance(pieces, list) else list(pieces)
        self._assigned = msgpack.unpackb(unread.pop(0)) if unread else 0
        self._tasks.load(unread.pop(0) for _ in range(len(unread)))


class AliasChanges:
    """Offers and releases aliases. It is a table of its own, which format 7 added."""

    name = "alias_changes"
    version = 1
    opcodes = (CHANGES_OPCODE,)

    def __init__(self, aliases: AliasTable) -> None:
        self._aliases = aliases
        self.is_unused = True

    @staticmethod
    def first_command() -> list[Any]:
        """Return a command that only ends `is_unused`."""
        return [CHANGES_OPCODE, Change.OFFER.value, []]

    def apply(self, command: list[Any], context: Context) -> None:
        rows = _rows(command[2:])
        if command[1] not in list(Change):
            raise CommandRefused("malformed command for aliases")
        self.is_unused = False
        for row in rows:
            (self._aliases.offer if command[1] == Change.OFFER else self._aliases.release)(row, context)

    def freeze(self) -> Iterator[bytes]:
        return iter([b""])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self.is_unused = not pieces


def _rows(fields: list[Any]) -> list[AliasRow]:
    """Return the rows in the last fields of a command. Raises `CommandRefused`."""
    if len(fields) != 1 or type(fields[0]) is not list or not all(map(_is_row, fields[0])):
        raise CommandRefused("malformed command for aliases")
    return list(map(AliasRow._make, fields[0]))


def _is_row(row: Any) -> bool:
    return type(row) is list and list(map(type, row)) == [str, int, int] and 0 < row[1] < 1 << 63 and row[2] >= 0
