"""Answers queries for a task's log, and lets a follower wait for its next entries.

A node stores a run's log before it records the outcome (`task_logs/pending_logs.py`). So if a task had finished before
the end of the logs topic was read, its log is complete.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Iterator

from quorate.cluster.kafka.queries.search import search_deadline
from quorate.cluster.node.task_logs.log_pages import PageBuilder
from quorate.cluster.node.task_logs.log_reader import LogReader
from quorate.cluster.node.task_logs.output_text import output_view
from quorate.cluster.node.task_status.finish_waits import FinishWaits
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.task import OutputView
from quorate.cluster.values.views import LogEntry, LogPage
from quorate.consensus import KeyService, Outcome

DISABLED = "this cluster stores no logs, because its nodes have --logs-mb 0"


class LogQueries:
    """Thread-safe. `waiters` end a follower's wait when its task finishes. `is_kept` is false if logs are turned off."""

    def __init__(self, ledger: KeyService, reader: LogReader, waiters: FinishWaits, *, is_kept: bool) -> None:
        self._ledger = ledger
        self._reader = reader
        self._waiters = waiters
        self._is_kept = is_kept
        self._lock = threading.Lock()
        self._followers: dict[int, dict[object, Callable[[], None]]] = {}  # by key: the functions that end the waits
        reader.on_groups = self._wake

    def page(self, key: int, after: str, timeout_s: float, *, is_following: bool) -> LogPage:
        """Return the entries that follow a cursor, without waiting for new ones. Raises `Refused`, `Unavailable`."""
        page, reader, deadline = PageBuilder(key, after), self._reader, search_deadline(timeout_s)
        is_finished = self._ledger.outcome(key) is not None
        if not self._is_kept:
            return LogPage(entries=(), cursor=after, is_current=True, is_complete=True, note=DISABLED)
        reader.follow()
        reader.fill(page, deadline)
        # For a follower, Kafka is asked for its end only when the index has nothing more. That saves a request per page.
        if (is_following and page.entries) or time.monotonic() >= deadline:
            return page.page(is_current=False, is_finished=is_finished)
        read_to = page.offset
        if (end := reader.catch_up(deadline - time.monotonic())) is None:
            why = f"no logs are stored, because Kafka has no topic {reader.topic}: see `quorate topics --commands`"
            return LogPage(entries=(), cursor=after, is_current=True, is_complete=is_finished, note=why)
        if end < read_to:
            page.start_over()
        is_current = reader.fill(page, deadline)
        return page.page(is_current=is_current, is_finished=is_finished, has_deletions=reader.has_deletions)

    def output(self, key: int, timeout_s: float) -> OutputView | None:
        """Return the output that is stored so far, or None. Raises `Unavailable`."""
        has_failed = self._ledger.outcome(key) not in (None, Outcome.DONE)
        return output_view(key, self._entries(key, time.monotonic() + timeout_s), has_failed=has_failed)

    def _entries(self, key: int, deadline: float) -> Iterator[LogEntry]:
        if not self._is_kept or self._reader.catch_up(deadline - time.monotonic()) is None:
            return
        after, is_all = "", False
        while not is_all:
            if time.monotonic() >= deadline:
                raise Unavailable(f"the log of task {key} was not read in time: read it with `quorate output --follow`")
            page = PageBuilder(key, after)
            is_all, after = self._reader.fill(page, deadline), page.cursor
            yield from page.entries

    def when_logged(self, key: int, after: str, timeout_s: float, callback: Callable[[], object]) -> None:
        """Call `callback` once, on any thread, when `page` may have news or after the timeout. It must not block."""
        try:
            first = PageBuilder(key, after).offset
        except Refused:
            first, timeout_s = 0, 0.0  # `page` reports the error
        if timeout_s <= 0 or not self._is_kept:
            callback()
            return
        token, has_ended = object(), threading.Event()

        def ended() -> None:
            with self._lock:
                has_ended.set()
                if (followers := self._followers.get(key, {})).pop(token, None) and not followers:
                    del self._followers[key]
            callback()

        wake = self._waiters.add([key], timeout_s, ended)
        with self._lock:
            if has_ended.is_set():
                return
            self._followers.setdefault(key, {})[token] = wake
        self._reader.follow()
        if self._reader.may_have_groups(key, first):  # after the registration, so that no group is missed
            wake()

    def _wake(self, keys: Collection[int]) -> None:
        with self._lock:
            woken = [wake for key in keys for wake in self._followers.get(key, {}).values()]
        for wake in woken:
            wake()
