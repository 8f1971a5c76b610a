"""The replicated table that finds a task by its `alias` option, an ID that the application has chosen.

An alias names the task that was last stored with it. Unlike an idempotency key, it never keeps a task from being
created. It lasts until its task has finished and its time has passed, and longer if the task is dead, because operators
look at such tasks later.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.node.dependencies.links import DEAD
from quorate.cluster.node.members.cluster_version import LINK_PROTOCOL_0_6
from quorate.consensus import CommandRefused, Context, Outcome
from quorate.consensus.ledger.packed.packed_map import SHARDS, PackedMap

OPCODE = 84
KEPT_MS = 3_600_000  # from the time when the task is due
DEAD_KEPT_MS = 30 * 86_400_000
ROWS_MAX = 40  # per command, which may have 50,000 bytes


class AliasRow(NamedTuple):
    """An alias, its task, and when that task is due."""

    alias: str
    key: int
    due_ms: int


def alias_commands(rows: Sequence[AliasRow]) -> list[list[Any]]:
    """Return the commands that assign these aliases."""
    return [[OPCODE, list(map(list, rows[first : first + ROWS_MAX]))] for first in range(0, len(rows), ROWS_MAX)]


class AliasTable:
    """Stores the key and the due time of each alias. Any thread may read."""

    name = "aliases"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self) -> None:
        self._tasks: PackedMap[str] = PackedMap()
        self._assigned = 0  # the number of rows ever applied

    def __len__(self) -> int:
        return len(self._tasks)

    @property
    def is_unused(self) -> bool:
        """Whether the ledger leaves this table out of snapshots."""
        return not self._assigned

    @property
    def protocol_min(self) -> int:
        return 0 if self.is_unused else LINK_PROTOCOL_0_6

    def key_of(self, alias: str) -> int:
        """Return the key of the task that has this alias, or 0. An expired alias is found until it is swept."""
        key: int = (self._tasks.get(alias) or [0])[0]
        return key

    def apply(self, command: list[Any], context: Context) -> None:
        rows = command[1] if len(command) == 2 else None
        if type(rows) is not list or not all(map(_is_row, rows)):
            raise CommandRefused("malformed command for aliases")

        def is_kept(task: Sequence[int]) -> bool:
            age_ms = context.time_ms - task[1]
            return age_ms < KEPT_MS or _outlasts(context.executed.outcome(task[0]), age_ms)

        for alias, key, due_ms in rows:
            self._tasks.prune(self._assigned % SHARDS, is_kept)  # each row sweeps one shard
            self._tasks.put(alias, [key, due_ms])
            self._assigned += 1

    def freeze(self) -> Iterator[bytes]:
        return chain([bytes(msgpack.packb(self._assigned))], self._tasks.freeze())

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self._assigned = msgpack.unpackb(pieces[0]) if pieces else 0
        self._tasks.load(pieces[1:])


def _outlasts(outcome: Outcome | None, age_ms: int) -> bool:
    return outcome is None or (outcome in DEAD and age_ms < DEAD_KEPT_MS)


def _is_row(row: Any) -> bool:
    return type(row) is list and list(map(type, row)) == [str, int, int] and 0 < row[1] < 1 << 63 and row[2] >= 0
