"""The entries of a task's log, and the pages in which a node returns them."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any

from quorate.cluster.values.task import ProgressView
from quorate.executor import LogKind, PayloadError, decode_value

ENTRY_FIELDS = ("kind", "attempt", "run", "node", "at_ms")  # those that every kind has, except for the cursor


@dataclass(frozen=True, slots=True, kw_only=True)
class LogEntry:
    """One entry of a task's log, from `Client.log`.

    Attributes:
        kind: What the entry is. Only a `VALUE` has a `value`, and only `PROGRESS` has `progress`.
        attempt: The attempt that wrote it.
        run: Identifies the run. A task that runs again after its node has died can keep its attempt number, so compare
            this field to notice that the task has started over.
        node: The name of the node or worker on which the task ran.
        at_ms: Unix time in milliseconds, by that machine's clock.
        cursor: Pass this as `after` to continue behind this entry, on any node.
        text: The output, the reason for a `CUT`, or the status at the `END` of the run.
        progress: The report.
        encoded: The encoded form of `value`.
    """

    kind: LogKind
    attempt: int
    run: int
    node: str
    at_ms: int
    cursor: str
    text: str = ""
    progress: ProgressView | None = None
    encoded: bytes = b""

    @property
    def value(self) -> Any:
        """The value that was passed to `Context.emit`, decoded like a result, or `None` for any other kind."""
        return decode_value(self.encoded) if self.encoded else None


@dataclass(frozen=True, slots=True, kw_only=True)
class LogPage:
    """The next entries of a task's log, from `Client.log_pages`.

    Attributes:
        entries: The entries, oldest first.
        cursor: Pass this as `after` to continue behind this page.
        is_current: Whether the page reaches the end of what was stored when it was read.
        is_complete: Whether the task has finished and nothing follows this page.
        note: Why there is no log, or why its end is missing. Otherwise an empty string.
    """

    entries: tuple[LogEntry, ...]
    cursor: str
    is_current: bool = False
    is_complete: bool = False
    note: str = ""


def entry_fields(entry: LogEntry) -> dict[str, Any]:
    """Return an entry's fields for JSON. A value that cannot be decoded becomes a cut, which says why."""
    fields = {name: getattr(entry, name) for name in ENTRY_FIELDS} | {"kind": entry.kind.value}
    if entry.progress is not None:
        return fields | {"progress": asdict(entry.progress)}
    if entry.kind is not LogKind.VALUE:
        return fields | {"text": entry.text}
    try:
        return fields | {"value": entry.value}
    except PayloadError as error:
        return fields | {"kind": LogKind.CUT.value, "text": f"a value is left out here: {error}"}
