"""Selects, orders and pages the lists of unfinished tasks.

A caller sends a `Query`, and gets one page of tasks and a cursor for the next page. There are two kinds of page:

- Running, delayed and retrying tasks are sorted by *position*: the pair of due time (0 for a running task) and key.
  `FirstTasks` builds the page. Its cursor is the position of the last task, as "DUE_MS:KEY".
- Waiting tasks are read from Kafka partitions, and `merged_page` merges them by submit time. Its cursor has the next
  offset to read in each partition, as "PARTITION:OFFSET,PARTITION:OFFSET".

A page's `is_complete` is false if tasks may be missing, for example because a node did not respond.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Self

from quorate.cluster.kafka.queries.search_cursor import invalid_cursor
from quorate.cluster.node.descriptions import describe
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.views import UnfinishedPage, UnfinishedView

WAITING, RUNNING, DELAYED, RETRYING = STATES = ("waiting", "running", "delayed", "retrying")
PAGE_TASKS_MAX = 500
PAGE_BYTES_MAX = 4 << 20
NAME_CHARACTERS_MAX = 1000
CURSOR_CHARACTERS_MAX = 60_000
NOT_DELAYED = "the task is not delayed or waiting for a retry"  # an error of `run_now`
_ALSO_IN_DESCRIPTION = ("handler", "kind", "priority", "submitted_ms", "failed_attempts", "error")
_NUMBERS_BYTES = 100  # an upper bound for the numeric fields of an encoded view
_POSITION = re.compile(r"([0-9]{1,19}):([0-9]{1,19})")
_OFFSET = re.compile(r"([0-9]{1,9}):([0-9]{1,18})")  # a partition's number and an offset

Position = tuple[int, int]  # (due_ms, key)


class Query(NamedTuple):
    """A request for one page. `tenant` is the digest of the tenant ID. An empty `handler` or `tenant` matches all."""

    state: str
    handler: str = ""
    tenant: str = ""
    with_arguments: bool = False
    cursor: str = ""
    limit: int = PAGE_TASKS_MAX

    @classmethod
    def of(cls, state: str, handler: str, tenant: str, with_arguments: bool, cursor: str, limit: int) -> Self:
        """Validate a caller's request. Raises `Refused`."""
        if state not in STATES:
            raise Refused(f"cannot list tasks in the state {state[:20]!r}: use one of {', '.join(STATES)}")
        if len(handler) > NAME_CHARACTERS_MAX:
            raise Refused(f"the handler name has {len(handler)} characters: use at most {NAME_CHARACTERS_MAX}")
        parse_cursor = parse_offsets if state == WAITING else _parse_position
        parse_cursor(cursor)  # only to validate it
        return cls(state, handler, tenant_digest(tenant), with_arguments, cursor, max(1, min(limit, PAGE_TASKS_MAX)))

    def matches(self, handler: str, tenant: str) -> bool:
        return self.handler in ("", handler) and self.tenant in ("", tenant)

    def view(self, key: int, envelope: Envelope, priority: str, due_ms: int = 0) -> UnfinishedView:
        """Describe a task that is in the requested state. `envelope` is the content of its Kafka record."""
        description = describe(envelope, priority)
        return UnfinishedView(
            key=key,
            state=self.state,
            due_ms=due_ms,
            description=description,
            **{name: getattr(description, name) for name in _ALSO_IN_DESCRIPTION},
            arguments=envelope.arguments if self.with_arguments else None,
            metadata=envelope.metadata if self.with_arguments else b"",
        )


def state_until_due(envelope: Envelope) -> str:
    """Return the state of a task that is not due yet: retrying if an attempt has failed, otherwise delayed."""
    return RETRYING if envelope.after else DELAYED  # `after` is the number of the last failed attempt, or 0


def size_of(view: UnfinishedView) -> int:
    """Return an upper bound of a view's encoded size."""
    text = f"{view.handler}{view.kind}{view.node}{view.error}{view.description or ''}".encode(errors="replace")
    return _NUMBERS_BYTES + len(text) + len(view.arguments or b"") + len(view.metadata)


class FirstTasks:
    """Builds one page from tasks that arrive in any order, by keeping those that come first after the query's cursor.

    Attributes:
        stop: The lowest position that was left out, here or by a source of tasks, or None. The page ends before it.
    """

    def __init__(self, query: Query, bytes_max: int = PAGE_BYTES_MAX) -> None:
        self._cursor_position = _parse_position(query.cursor)
        self._limit = query.limit
        self._bytes_max = bytes_max
        self._views: dict[Position, UnfinishedView] = {}
        self.stop: Position | None = None

    def add(self, views: Iterable[UnfinishedView], stop: Position | None = None) -> None:
        """Add tasks. `stop` is the first position that their source left out, if any."""
        self.stop = min(filter(None, (self.stop, stop)), default=None)
        candidates = self._views | {
            (view.due_ms, view.key): view for view in views if (view.due_ms, view.key) > self._cursor_position
        }
        # Refill the page from the lowest position. The first task is kept even if it exceeds the size limit.
        self._views = {}
        bytes_left = self._bytes_max
        for position in sorted(candidates):
            if self.stop is not None and position >= self.stop:
                return
            bytes_left -= size_of(candidates[position])
            if len(self._views) == self._limit or (self._views and bytes_left < 0):
                self.stop = position
                return
            self._views[position] = candidates[position]

    def page(self, *, is_complete: bool = True) -> UnfinishedPage:
        """Return the kept tasks, with the cursor of the next page, or "" if there is none."""
        due_ms, key = max(self._views, default=self._cursor_position)
        cursor = "" if self.stop is None else f"{due_ms}:{key}"
        return UnfinishedPage(tasks=tuple(self._views.values()), cursor=cursor, is_complete=is_complete)


@dataclass(slots=True)
class PartitionRows:
    """The waiting tasks that were read from one partition.

    Attributes:
        stop: The offset at which reading stopped. Every matching task from the cursor up to it is in `rows`.
        has_more: Whether the partition may have matching tasks from `stop` on.
        rows: The offsets and tasks, in ascending order.
    """

    stop: int
    has_more: bool = True
    rows: list[tuple[int, UnfinishedView]] = field(default_factory=list)


def merged_page(query: Query, partitions: Mapping[str, PartitionRows], *, is_complete: bool) -> UnfinishedPage:
    """Return the oldest of the tasks that were read, and a cursor that continues after them in every partition."""
    next_offsets = parse_offsets(query.cursor) | {name: partition.stop for name, partition in partitions.items()}
    streams = [[(name, offset, view) for offset, view in partition.rows] for name, partition in partitions.items()]
    views: dict[int, UnfinishedView] = {}  # by key, because a task that is being copied has two records
    bytes_left, is_full = PAGE_BYTES_MAX, False
    for name, offset, view in heapq.merge(*streams, key=_submit_order):
        bytes_left -= size_of(view)
        is_full = is_full or len(views) == query.limit or (bool(views) and bytes_left < 0)
        if is_full:
            # The next page starts at the partition's first task that did not fit.
            next_offsets[name] = min(next_offsets[name], offset)
        else:
            views[view.key] = view
    has_more = is_full or any(partition.has_more for partition in partitions.values())
    cursor = ",".join(f"{name}:{offset}" for name, offset in sorted(next_offsets.items())) if has_more else ""
    return UnfinishedPage(tasks=tuple(views.values()), cursor=cursor, is_complete=is_complete)


def _submit_order(row: tuple[str, int, UnfinishedView]) -> tuple[int, int]:
    _, _, view = row
    return view.submitted_ms, view.key


def parse_offsets(cursor: str) -> dict[str, int]:
    """Return the next offset by partition name from a cursor of waiting tasks. Raises `Refused`."""
    parts: Sequence[str] = cursor.split(",") if cursor else ()
    found = [match for part in parts if (match := _OFFSET.fullmatch(part))]
    if len(found) < len(parts) or len(cursor) > CURSOR_CHARACTERS_MAX:
        raise invalid_cursor(cursor)
    return {match[1]: int(match[2]) for match in found}


def _parse_position(cursor: str) -> Position:
    if (found := _POSITION.fullmatch(cursor or "0:0")) is None:
        raise invalid_cursor(cursor)
    return int(found[1]), int(found[2])
