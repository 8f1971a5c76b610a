"""Joins the output in a task's log into the one text that `Client.output` returns."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import groupby
from operator import attrgetter

from quorate.cluster.values.task import OutputView
from quorate.cluster.values.views.task_logs import LogEntry
from quorate.executor import LogKind, Status

TEXT_BYTES_MAX = 2_000_000  # half of the size limit of a response
ENTRY_BYTES = 16
EARLIER = "[earlier output is left out here; `quorate output --follow` shows the whole log]\n"


def output_view(key: int, entries: Iterable[LogEntry], *, has_failed: bool) -> OutputView | None:
    """Return the end of the output, or None if there is none. `has_failed` says whether the task has ended badly.

    The output has a heading for each run, unless it is that of the first attempt and no other has followed.
    """
    kept: deque[LogEntry] = deque()
    size, is_whole = 0, True
    for entry in entries:
        if entry.text:
            kept.append(entry)
            size += ENTRY_BYTES + len(entry.text.encode())
        while size > TEXT_BYTES_MAX:
            size, is_whole = size - ENTRY_BYTES - len(kept.popleft().text.encode()), False
    if not (printed := [entry for entry in kept if entry.kind is LogKind.OUTPUT]):
        return None
    endings = {entry.run: entry.text for entry in kept if entry.kind is LogKind.END}
    is_retried = not has_failed and any(status != Status.DONE.value for status in endings.values())
    has_headings = is_retried or kept[0].attempt > 1 or len({entry.run for entry in kept}) > 1
    pieces = [] if is_whole else [EARLIER]
    for run, of_run in groupby(kept, attrgetter("run")):
        for index, entry in enumerate(of_run):
            if has_headings and not index:
                ending = f": {endings[run].replace('_', ' ')}" if run in endings else ""
                _add_line(pieces, f"--- attempt {entry.attempt} on {entry.node}{ending} ---")
            if entry.kind is LogKind.CUT:
                _add_line(pieces, f"[{entry.text}]")
            elif entry.kind is LogKind.OUTPUT:
                pieces.append(entry.text)
    return OutputView(key=key, node=printed[-1].node, text="".join(pieces))


def _add_line(pieces: list[str], line: str) -> None:
    pieces.append(f"\n{line}\n" if pieces and not pieces[-1].endswith("\n") else f"{line}\n")
