"""Keeps the latest progress report of each running task, for its status.

The executor's thread writes and API calls read. The collection is bounded, and drops its oldest entries first.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Iterable, Sequence

from quorate.executor import Progress

PROGRESS_KEYS_MAX = 10_000


class TaskReports:
    """The progress of this node's tasks, by task key. The executor's callbacks call `progressed` and `ended`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._progress: OrderedDict[int, Progress] = OrderedDict()  # the newest last

    def progressed(self, reports: Sequence[Progress]) -> None:
        with self._lock:
            for one in reports:
                self._progress[one.key] = one
                self._progress.move_to_end(one.key)
            while len(self._progress) > PROGRESS_KEYS_MAX:
                self._progress.popitem(last=False)

    def ended(self, keys: Iterable[int]) -> None:
        """Drop the progress of these tasks. This takes no lock if no task has any."""
        if self._progress:
            with self._lock:
                for key in keys:
                    self._progress.pop(key, None)

    def progress(self, key: int) -> Progress | None:
        return self._progress.get(key)

    def newest(self, count: int) -> list[Progress]:
        with self._lock:
            return list(self._progress.values())[-count:]
