"""The logs of an in-memory cluster's tasks. A node's own code turns them into pages and output."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quorate.cluster.node.task_logs.log_pages import PageBuilder
from quorate.cluster.node.task_logs.output_text import output_view
from quorate.cluster.values.formats.task_log_group import NodePart
from quorate.cluster.values.task import OutputView
from quorate.cluster.values.views import LogEntry, LogPage
from quorate.executor import LogPart

NODE = "memory"


class MemoryLogs:
    """The parts of each task's log. A part's index stands for its offset."""

    def __init__(self) -> None:
        self._parts: dict[int, list[NodePart]] = {}

    def add(self, parts: Iterable[LogPart]) -> None:
        for part in parts:
            self._parts.setdefault(part.seq, []).append(NodePart(NODE, part._replace(key=part.seq)))

    def has_news(self, key: int, after: str) -> bool:
        """Return whether entries may follow the cursor. Raises `Refused`."""
        return PageBuilder(key, after).offset < len(self._parts.get(key, ()))

    def page(self, key: int, after: str, *, is_finished: bool) -> LogPage:
        page, parts = PageBuilder(key, after), self._parts.get(key, [])
        while page.offset < len(parts) and not page.is_full:
            page.add(page.offset, [parts[page.offset]])
        return page.page(is_current=True, is_finished=is_finished)

    def output(self, key: int, *, has_failed: bool) -> OutputView | None:
        return output_view(key, self._entries(key), has_failed=has_failed)

    def _entries(self, key: int) -> Iterator[LogEntry]:
        after, is_current = "", False
        while not is_current:
            page = self.page(key, after, is_finished=False)
            after, is_current = page.cursor, page.is_current
            yield from page.entries
