"""The table of the outbox: a task as a row and back, and what the cluster's answer makes of the row (pure).

A row is written in the application's transaction and deleted when the cluster has its task. Its key is written before the task is
submitted, so a relay that dies in between is followed by the same task again, not by a second one. Times are of the wall clock, and fixed
when the row is written: a delay counts from the submit, however late the relay comes.

`try_ms` says when a relay may take the row: 0 at once, NULL never by itself, as the cluster has refused the task too often. The index of it
keeps such rows out of the way of the others.
"""

from __future__ import annotations

import json
import re
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, NamedTuple

from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.task import TASK_OPTIONS, NewTask, Submitted
from quorate.cluster.values.timing import times_of
from quorate.cluster.values.topics import PRIORITIES

TABLE = "quorate_outbox"
FORMAT = 1  # of a row; raise it when an older relay would submit another task than was meant
ROUND_BYTES_MAX = 16_000_000  # of arguments, in the memory of a relay
AGAIN_MS = 1000  # a task that the cluster could not take now; others go first meanwhile
# What is refused may be taken by nodes that know the newest handlers, and applications are often deployed before them. So it is tried again
# after 1, 2, 4 .. s, 17 minutes in all.
REFUSALS_MAX = 11
NEWER_MS = 60_000  # rows of a later release wait for its relay

LOCKED = " FOR UPDATE SKIP LOCKED"  # after `measure` and `take`, where the database has locks of rows

_TIMES = ("delay_s", "at_ms", "expires_s")
_DEFAULTS = {one.name: one.default for one in TASK_OPTIONS if one.name not in _TIMES}
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})?\Z")


class OutboxTable:
    """The statements for one table; values are bound by name. The same ones serve SQLite and PostgreSQL."""

    def __init__(self, name: str = TABLE) -> None:
        if not _NAME.match(name):
            raise SettingsError(f"{name!r} is not a valid table name: use letters, digits and underscores")
        self.name = name
        self.create = (
            f"CREATE TABLE IF NOT EXISTS {name} (\n"
            "    id VARCHAR(32) NOT NULL PRIMARY KEY,\n"
            "    format INTEGER NOT NULL,\n"
            "    task_key BIGINT,\n"
            "    handler TEXT NOT NULL,\n"
            "    arguments BYTEA NOT NULL,\n"
            "    options TEXT NOT NULL,\n"
            "    submitted_ms BIGINT NOT NULL,\n"
            "    try_ms BIGINT,\n"
            "    refusals INTEGER NOT NULL,\n"
            "    error TEXT,\n"
            "    UNIQUE (try_ms, id)\n"
            ")"
        )
        self.insert = (
            f"INSERT INTO {name} (id, format, task_key, handler, arguments, options, submitted_ms, try_ms, refusals) "
            "VALUES (:id, :format, :task_key, :handler, :arguments, :options, :submitted_ms, 0, 0)"
        )
        columns = ", ".join(_COLUMNS)
        due = f"FROM {name} WHERE try_ms <= :now_ms ORDER BY try_ms, id LIMIT :count"
        self.measure, self.take = f"SELECT LENGTH(arguments) {due}", f"SELECT {columns} {due}"
        self.give_key = f"UPDATE {name} SET task_key = :task_key WHERE id = :id AND task_key IS NULL"
        self.keep = f"UPDATE {name} SET try_ms = :try_ms, refusals = :refusals, error = :error WHERE id = :id"
        self.delete = f"DELETE FROM {name} WHERE id = :id"
        self.refused = f"SELECT {columns} FROM {name} WHERE refusals > 0 ORDER BY id LIMIT :count"


@dataclass(frozen=True, slots=True, kw_only=True)
class OutboxRow:
    """One task in the outbox table, as returned by `Outbox.refused`.

    Attributes:
        id: The row's ID, for `Outbox.retry` and `Outbox.discard`.
        format: The version of the row format.
        task_key: The task's key, or `None` until the relay has assigned one.
        handler: The handler's name.
        arguments: The encoded arguments.
        options: The task's options, as JSON.
        submitted_ms: When the row was written, in milliseconds since the Unix epoch.
        try_ms: The earliest time of the next submit, or 0 for immediately. `None` means that the relay has given up.
        refusals: How many times the cluster has refused the task.
        error: Why the last submit failed, or `None`.
    """

    id: str
    format: int
    task_key: int | None
    handler: str
    arguments: bytes
    options: str
    submitted_ms: int
    try_ms: int | None
    refusals: int
    error: str | None


_COLUMNS = tuple(OutboxRow.__dataclass_fields__)


def row_of(values: Sequence[Any]) -> OutboxRow:
    """Of what `take` or `refused` gave; some drivers give bytes as a memoryview."""
    named = dict(zip(_COLUMNS, values, strict=True))
    return OutboxRow(**named | {"arguments": bytes(named["arguments"])})


def fitting(lengths: Sequence[int]) -> int:
    """How many rows, from the first on, to read at once: at least one."""
    return max(1, bisect_right(list(accumulate(lengths)), ROUND_BYTES_MAX))


class Kept(NamedTuple):
    """What a row says after the cluster did not take its task."""

    try_ms: int | None
    refusals: int
    error: str


def row_values(task: NewTask, *, now_ms: float, place: int, chance: int) -> dict[str, Any]:
    """The values of `OutboxTable.insert`. `place`: of the task among those of one call; `chance`: 48 bits that no other call has. Raises
    `Refused`, for what can be known without a node, as the one who submits is there to hear it."""
    if task.priority not in PRIORITIES:
        raise Refused(f"priority {task.priority!r}: use one of {', '.join(PRIORITIES)}")
    due_ms, expires_ms = times_of(task, now_ms)
    options = {name: getattr(task, name) for name, default in _DEFAULTS.items() if getattr(task, name) != default}
    if task.unsure:
        options["unsure"] = task.unsure
    if due_ms is not None:
        options["at_ms"] = due_ms
    if expires_ms:
        options["expires_ms"] = expires_ms
    return {
        "id": f"{int(now_ms * 1000):014x}{place:06x}{chance:012x}",  # from microseconds on, so that it is an order to submit in
        "format": FORMAT,
        "task_key": task.key or None,
        "handler": task.handler,
        "arguments": task.arguments,
        "options": json.dumps(options),
        "submitted_ms": int(now_ms),
    }


def task_of(row: OutboxRow, now_ms: float) -> NewTask | Kept:
    """The task to submit now, or why there is none."""
    options = _read(row.options)
    if options is None:
        return Kept(None, row.refusals + 1, f"the options of this row cannot be read: {row.options[:80]!r}")
    expires_ms = options.pop("expires_ms", 0)
    if row.format > FORMAT or options.keys() - _DEFAULTS.keys() - {"at_ms", "unsure"}:
        return Kept(int(now_ms) + NEWER_MS, row.refusals, "written by a newer version: upgrade the relay")
    if expires_ms:  # submitted also when its time is over: the cluster then knows, and tells, that it expired
        left_ms = expires_ms - max(now_ms, options.get("at_ms", 0))
        options["expires_s"] = max(left_ms, 0.001) / 1000
    unsure = tuple(options.pop("unsure", ()))
    return NewTask(handler=row.handler, arguments=row.arguments, key=row.task_key or 0, unsure=unsure, **options)


def kept(answer: Submitted, refusals: int, now_ms: float) -> Kept | None:
    """None: the cluster has the task, and the row can go."""
    if answer.error is None:
        return None
    match answer.code:
        case "unavailable":
            return Kept(int(now_ms) + AGAIN_MS, refusals, answer.error)
        case "resource-exhausted":
            return Kept(int(now_ms + answer.retry_after_s * 1000), refusals, answer.error)
        case _:
            is_last = refusals + 1 >= REFUSALS_MAX
            return Kept(None if is_last else int(now_ms) + 1000 * 2**refusals, refusals + 1, answer.error)


def _read(options: str) -> dict[str, Any] | None:
    """None for what no release has written: one such row must not stop the relay."""
    try:
        found = json.loads(options)
    except ValueError:
        return None
    is_whole = isinstance(found, dict) and all(isinstance(found.get(name, 0), int) for name in ("at_ms", "expires_ms"))
    return found if is_whole else None
