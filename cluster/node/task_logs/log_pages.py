"""Turns the stored parts of one task's log into a page of entries, each with the cursor that continues behind it.

A part can be stored twice: a node repeats an unacknowledged write, and a worker sends its latest parts again to a new
host. A cursor therefore has, besides its position in the topic, the number of rows that it has seen of each recent run.
So any node can drop the repeats, and report the gaps, without reading what precedes the cursor.

    OFFSET.ROWS-RUN.SEEN-RUN.SEEN

`ROWS` counts the task's rows in the group at `OFFSET`. `RUN` is hexadecimal, and `SEEN` is 0 once the run has ended.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from typing import Any

from msgspec.msgpack import Decoder

from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.task_log_group import NodePart, is_valid
from quorate.cluster.values.formats.unpacking import DECODE_ERRORS
from quorate.cluster.values.task import ProgressView
from quorate.cluster.values.views.task_logs import LogEntry, LogPage
from quorate.executor import LogKind, LogRow

RUNS_MAX = 4  # in a cursor
PAGE_BYTES = 1_000_000
ENTRY_BYTES = 200  # what an entry counts as, in addition to its data

GAP = "entries are missing here: Kafka has deleted them, or they were lost with a node or in an outage of Kafka"
NO_END = "the end of this log is missing: its node died, or Kafka did not store it in time"
NOTHING_LOGGED = "the task has logged nothing"
MAY_BE_DELETED = "the task has logged nothing, or its log has been deleted to make room for newer ones"

_ENDED = 0
_CURSOR = re.compile(rf"[0-9]{{1,18}}\.[0-9]{{1,9}}(-[0-9a-f]{{1,14}}\.[0-9]{{1,17}}){{0,{RUNS_MAX}}}")
_KINDS = {kind.value: kind for kind in LogKind}
_PROGRESS = Decoder(tuple[float, float | None, str])


class PageBuilder:
    """Builds the page that follows the cursor `after`, which is empty for the start. Raises `Refused` if it is invalid.

    Attributes:
        offset: The offset of the next group to pass to `add`.
        entries: The entries so far.
    """

    def __init__(self, key: int, after: str) -> None:
        if after and not _CURSOR.fullmatch(after):
            raise Refused(f"{after[:100]!r} is not a cursor of a log: pass the cursor of an entry, or none")
        position, *runs = (pair.split(".") for pair in (after or "0.0").split("-"))
        self.key = key
        self.entries: list[LogEntry] = []
        self.offset, self._rows = map(int, position)
        self._seen = {int(run, 16): int(seen) for run, seen in runs}  # the most recent run last
        self._bytes = 0

    @property
    def is_full(self) -> bool:
        return self._bytes >= PAGE_BYTES

    @property
    def cursor(self) -> str:
        return "-".join([f"{self.offset}.{self._rows}", *(f"{run:x}.{seen}" for run, seen in self._seen.items())])

    def add(self, offset: int, group: Iterable[NodePart]) -> None:
        """Add the task's new rows from the group at this offset, as far as the page has room."""
        self.skip_to(offset)
        index = 0
        for stored in group:
            if stored.part.key == self.key and is_valid(stored.part):
                for number, row in enumerate(stored.part.rows, stored.part.first):
                    if self.is_full:
                        return
                    if (index := index + 1) > self._rows:
                        self._add_row(stored, number, row)
        self.skip_to(offset + 1)

    def skip_to(self, offset: int) -> None:
        """Record that the task has no further groups below this offset. This does nothing if the page is full."""
        if offset > self.offset and not self.is_full:
            self.offset, self._rows = offset, 0

    def start_over(self) -> None:
        """Continue at the start of the topic, because the cursor is from a topic that has been replaced."""
        self.offset = self._rows = 0

    def page(self, *, is_current: bool, is_finished: bool, has_deletions: bool = False) -> LogPage:
        """Return the page. `is_finished` says whether the task had finished before the end of the topic was read."""
        is_current = is_current and not self.is_full
        is_complete, note = is_current and is_finished, ""
        if is_complete and not self._seen:
            note = MAY_BE_DELETED if has_deletions else NOTHING_LOGGED
        elif is_complete and list(self._seen.values())[-1] != _ENDED:
            note = NO_END
        entries = tuple(self.entries)
        return LogPage(entries=entries, cursor=self.cursor, is_current=is_current, is_complete=is_complete, note=note)

    def _add_row(self, stored: NodePart, number: int, row: LogRow) -> None:
        run = stored.part.run
        seen = self._seen.get(run)
        if seen == _ENDED or number < (seen or 0):
            self._rows += 1
            return
        if number > (seen or 0):
            self._see(run, number)
            self._append(stored, LogKind.CUT, row, text=GAP)
        self._rows += 1
        self._see(run, _ENDED if row.kind == LogKind.END else number + 1)
        match kind := _KINDS.get(row.kind):
            case LogKind.VALUE:
                self._append(stored, LogKind.VALUE, row, encoded=row.data)
            case LogKind.PROGRESS:
                if (progress := _progress(row.data)) is not None:
                    self._append(stored, LogKind.PROGRESS, row, progress=progress)
            case None:
                pass  # a kind that a later version has added
            case _:
                self._append(stored, kind, row, text=row.data.decode("utf-8", "replace"))

    def _see(self, run: int, seen: int) -> None:
        self._seen.pop(run, None)
        self._seen[run] = seen
        if len(self._seen) > RUNS_MAX:
            del self._seen[next(iter(self._seen))]

    def _append(self, stored: NodePart, kind: LogKind, row: LogRow, **content: Any) -> None:
        node, part = stored
        self._bytes += ENTRY_BYTES + len(node) + len(row.data)
        self.entries.append(
            LogEntry(
                kind=kind, attempt=part.attempt, run=part.run, node=node, at_ms=row.at_ms, cursor=self.cursor, **content
            )
        )


def unknown_task(key: int, after: str) -> LogPage:
    """Return the only page for a key that was never issued."""
    return LogPage(entries=(), cursor=after, is_current=True, is_complete=True, note=f"no task has the key {key}")


def _progress(data: bytes) -> ProgressView | None:
    try:
        done, total, note = _PROGRESS.decode(data)
    except DECODE_ERRORS:
        return None
    return ProgressView(done=done, total=total, note=note) if math.isfinite(done + (total or 0)) else None
