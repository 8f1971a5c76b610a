"""The outbox table: its SQL, the conversion between tasks and rows, and the retry policy.

An application writes a task as a row of this table, in its own transaction. A *relay* (`relay.py`) later submits the
task, and deletes the row once the cluster has stored it. If the relay dies before the delete, the row is submitted
again. That creates no second task, because the task's ID (`task_key`) is saved in the row before the first submit.

A task's delay and expiry are stored as wall-clock times. They therefore count from when the row was written, however
late the relay runs. Only the delay of a debounced task counts from when it is relayed.

The column `try_ms` is the earliest time at which a relay may submit the row. 0 means immediately, and NULL means that
the relay has given up. The index on `try_ms` keeps abandoned and postponed rows from slowing down the others.

Tasks with the same `order_key` option, such as a customer number, must be submitted in the order in which they were
written, and so must those with the same `debounce_key`. Row IDs sort in that order.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, NamedTuple

from quorate.cluster.values.dependencies import why_not_after
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.formats.envelope import parent_of, valid_trace
from quorate.cluster.values.log.topics import PRIORITIES
from quorate.cluster.values.option_names import SUBMIT_KEYWORDS
from quorate.cluster.values.refusals import PREDECESSOR_FAILED, why_invalid_cost, why_not_debounced, why_not_ordered
from quorate.cluster.values.tags import why_invalid_tags
from quorate.cluster.values.task import SCOPED_VALUE, TASK_OPTIONS, NewTask, Submitted
from quorate.cluster.values.timing import times_of

TABLE = "quorate_outbox"
FORMAT = 1  # the row format; increase it if an older relay would misread new rows
BATCH_BYTES_MAX = 16_000_000  # bytes of task arguments that a relay takes in one batch
RETRY_MS = 1000  # retry delay while the cluster is unavailable; other rows go first meanwhile
# Applications are often deployed before their handlers, so a refused task may be accepted later. It is retried after 1,
# 2, 4, ... seconds, for 17 minutes in total.
REFUSALS_MAX = 11
NEWER_FORMAT_RETRY_MS = 60_000  # retry delay for rows from a newer version, which need a newer relay

ROW_LOCK_CLAUSE = " FOR UPDATE SKIP LOCKED"  # appended to `select_sizes` and `select_due` if the database has row locks

ORDER_KEY_PATTERN = '%_key":%'  # for `select_with_order_key`: matches options that have an order key or a debounce key
DEBOUNCED = "\0debounced:"  # keeps debounce keys apart from order keys

# The column `options` is a JSON object. These options are converted to the absolute times `at_ms` and `expires_ms`.
_TIME_OPTIONS = ("delay_s", "at_ms", "expires_s")
# The remaining options are stored unchanged, but only if they differ from these defaults.
_OPTION_DEFAULTS = {option.name: option.default for option in TASK_OPTIONS if option.name not in _TIME_OPTIONS}
# The other names in `options` that are passed on to `NewTask`. `unsure` lists the keyword arguments that look like
# misspelled task options, so that the node can check them against the handler's parameters.
_OTHER_FIELDS = {"at_ms", "unsure", "trace", "metadata", "delay_s", "option_keywords", "parent"}
_TABLE_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})?\Z")


class OutboxTable:
    """The SQL statements for one table, with named parameters. They work in both SQLite and PostgreSQL."""

    def __init__(self, name: str = TABLE) -> None:
        if not _TABLE_NAME.match(name):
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
        self.select_sizes = f"SELECT LENGTH(arguments) {due}"
        self.select_due = f"SELECT {columns} {due}"
        self.select_newest_id = f"SELECT MAX(id) FROM {name}"
        self.select_with_order_key = (
            f"SELECT id, options, try_ms FROM {name} WHERE id > :after AND id < :before AND options LIKE :pattern "
            "ORDER BY id LIMIT :count"
        )
        self.assign_key = f"UPDATE {name} SET task_key = :task_key WHERE id = :id AND task_key IS NULL"
        self.reschedule = f"UPDATE {name} SET try_ms = :try_ms, refusals = :refusals, error = :error WHERE id = :id"
        self.delete = f"DELETE FROM {name} WHERE id = :id"
        self.select_refused = f"SELECT {columns} FROM {name} WHERE refusals > 0 ORDER BY id LIMIT :count"
        self.select_refused_ids = f"SELECT id FROM {name} WHERE refusals > 0"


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
    """Convert a result row of `select_due` or `select_refused`. Some drivers return bytes as a memoryview."""
    named = dict(zip(_COLUMNS, values, strict=True))
    return OutboxRow(**named | {"arguments": bytes(named["arguments"])})


def rows_that_fit(lengths: Sequence[int]) -> int:
    """Return how many leading rows fit in `BATCH_BYTES_MAX`, at least one."""
    return max(1, bisect_right(list(accumulate(lengths)), BATCH_BYTES_MAX))


class RowUpdate(NamedTuple):
    """The new column values of a row whose task the cluster has not accepted."""

    try_ms: int | None
    refusals: int
    error: str


def row_values(task: NewTask, *, now_ms: float, index: int, random_bits: int, after: str = "") -> dict[str, Any]:
    """Convert a task to the parameters of `OutboxTable.insert`.

    The row's ID consists of the time, `index` (the task's position among those written together) and `random_bits`
    (48 bits that those tasks share). For tasks with an order key, pass the newest ID in the table as `after`. The new
    ID then sorts last, even if a machine with a faster clock wrote the newest row.

    Raises `Refused` for errors that can be detected without a node, while the application can still handle them.
    """
    if task.priority not in PRIORITIES:
        raise Refused(f"priority {task.priority!r}: use one of {', '.join(PRIORITIES)}")
    if reason := why_not_ordered(task) or why_not_debounced(task) or why_not_after(task):
        raise Refused(reason)
    if task.after and task.unique.startswith(SCOPED_VALUE):
        raise Refused(
            "in the outbox, unique_scope cannot be combined with after: the scope includes those keys, which are new "
            "in each repetition, so the task would run again; use the option unique instead"
        )
    due_ms, expires_ms = times_of(task, now_ms)
    options = {
        name: getattr(task, name) for name, default in _OPTION_DEFAULTS.items() if getattr(task, name) != default
    }
    # The presence of `unsure`, even if it is empty, shows that the options were given among the arguments. They are
    # listed only where necessary, because relays before version 0.8 leave a row with `option_keywords` in the table.
    if task.unsure or task.option_keywords:
        options["unsure"] = task.unsure
    if task.trace:
        options["trace"] = task.trace
    if task.parent:
        options["parent"] = task.parent
    if task.metadata:
        options["metadata"] = b64encode(task.metadata).decode()
    if task.after:
        options["after"] = b64encode(task.after).decode()
    if due_ms is not None and task.debounce_key:
        options["delay_s"] = task.delay_s
    elif due_ms is not None:
        options["at_ms"] = due_ms
    if expires_ms:
        options["expires_ms"] = expires_ms
    if not _keywords_in(options).issuperset(task.option_keywords):
        options["option_keywords"] = task.option_keywords
    # An ID starts with the time in microseconds, as 14 hex digits, so that IDs sort in submit order.
    after_us = int(after[:14] or "0", 16)
    time_us = max(int(now_ms * 1000), after_us + 1)
    return {
        "id": f"{time_us:014x}{index:06x}{random_bits:012x}",
        "format": FORMAT,
        "task_key": task.key or None,
        "handler": task.handler,
        "arguments": task.arguments,
        "options": json.dumps(options),
        "submitted_ms": int(now_ms),
    }


def task_of(row: OutboxRow, now_ms: float) -> NewTask | RowUpdate:
    """Return the task to submit now, or a `RowUpdate` that says why the row cannot be submitted."""
    options = _parse_options(row.options)
    if options is None:
        return RowUpdate(None, row.refusals + 1, f"the options of this row cannot be read: {row.options[:80]!r}")
    expires_ms = options.pop("expires_ms", 0)
    # An option that this relay does not know also means that a newer version wrote the row.
    if row.format > FORMAT or options.keys() - _OPTION_DEFAULTS.keys() - _OTHER_FIELDS:
        return RowUpdate(
            int(now_ms) + NEWER_FORMAT_RETRY_MS, row.refusals, "written by a newer version: upgrade the relay"
        )
    if "unsure" in options:
        options.setdefault("option_keywords", tuple(sorted(_keywords_in(options | {"expires_ms": expires_ms}))))
    if expires_ms:
        # Convert the expiry time back to a duration, which starts when the task is due.
        due_ms = max(now_ms, options.get("at_ms", 0))
        left_ms = expires_ms - due_ms
        # An expired task is submitted too, so that the cluster records it as expired. It gets a tiny duration, because
        # 0 means no expiry.
        options["expires_s"] = max(left_ms, 0.001) / 1000
    return NewTask(handler=row.handler, arguments=row.arguments, key=row.task_key or 0, is_key_known=True, **options)


def _keywords_in(options: dict[str, Any]) -> frozenset[str]:
    """Return the keywords of `submit` that a row's options show. `at_ms` may stand for either `at` or `delay_s`."""
    return SUBMIT_KEYWORDS.intersection([*options, "expires_s" if options.get("expires_ms") else ""])


def order_key_of(options: str) -> str:
    """Return the order key in a row's options, `DEBOUNCED` followed by its debounce key, or "" if it has neither."""
    parsed = _parse_options(options) or {}
    if debounce_key := parsed.get("debounce_key"):
        return f"{DEBOUNCED}{debounce_key}"
    return str(parsed.get("order_key", ""))


def update_after_submit(answer: Submitted, refusals: int, now_ms: float) -> RowUpdate | None:
    """Return the row's new values after a failed submit, or None if the task is stored and the row can be deleted."""
    if answer.error is None:
        return None
    # If an earlier task with the same order key failed, this task is not at fault. Retry without counting a refusal.
    code = "unavailable" if answer.error == PREDECESSOR_FAILED else answer.code
    match code:
        case "unavailable":
            return RowUpdate(int(now_ms) + RETRY_MS, refusals, answer.error)
        case "resource-exhausted":
            return RowUpdate(int(now_ms + answer.retry_after_s * 1000), refusals, answer.error)
        case _:
            is_last = refusals + 1 >= REFUSALS_MAX
            return RowUpdate(None if is_last else int(now_ms) + 1000 * 2**refusals, refusals + 1, answer.error)


def _parse_options(options: str) -> dict[str, Any] | None:
    """Parse a row's options, or return None if they are malformed. One such row must not stop the relay."""
    try:
        parsed = json.loads(options)
        if not isinstance(parsed, dict):
            return None
        if why_invalid_tags(parsed.get("tags", ())) or parent_of(parsed) != parsed.get("parent", 0):
            return None
        for name in parsed.keys() & {"unsure", "option_keywords", "tags"}:
            parsed[name] = tuple(parsed[name])
        parsed["trace"] = valid_trace(parsed.get("trace"))
        parsed["metadata"] = b64decode(parsed.get("metadata", ""), validate=True)
        parsed["after"] = b64decode(parsed.get("after", ""), validate=True)
    except (TypeError, ValueError, RecursionError):
        return None
    times = parsed.get("at_ms", 0), parsed.get("expires_ms", 0)
    has_valid_times = all(isinstance(time_ms, int) and time_ms.bit_length() <= 64 for time_ms in times)
    has_valid_texts = all(isinstance(parsed.get(name, ""), str) for name in ("order_key", "run_if", "alias"))
    has_valid_options = has_valid_texts and not why_invalid_cost(parsed.get("cost", 1))
    has_valid_debouncing = isinstance(parsed.get("debounce_key", ""), str) and all(
        isinstance(parsed.get(name, 0), int | float) for name in ("delay_s", "max_delay_s")
    )
    return parsed if has_valid_times and has_valid_options and has_valid_debouncing else None
