"""Keeps the progress of running tasks, and the captured output of running and finished ones.

The executor's thread writes and API calls read. Both collections are bounded and drop their oldest entries first.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Sequence

from quorate.executor import Outcome, Progress

PROGRESS_KEYS_MAX = 10_000
OUTPUT_KEYS_MAX = 10_000
OUTPUT_CHARACTERS_MAX = 32 * 1024 * 1024


class TaskReports:
    """The progress and output of this node's tasks, by task key.

    `progressed`, `printed`, `done` and `ended` are callbacks of the executor, which runs the tasks, and must not block.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._progress: OrderedDict[int, Progress] = OrderedDict()  # the newest last
        self._output: OrderedDict[int, str] = OrderedDict()
        self._output_characters = 0

    def progressed(self, reports: Sequence[Progress]) -> None:
        with self._lock:
            for one in reports:
                self._progress[one.key] = one
                self._progress.move_to_end(one.key)
            while len(self._progress) > PROGRESS_KEYS_MAX:
                self._progress.popitem(last=False)

    def printed(self, texts: Sequence[tuple[int, str]]) -> None:
        with self._lock:
            for key, text in texts:
                self._store_output(key, text)

    def ended(self, outcomes: Sequence[Outcome]) -> None:
        """Drop the tasks' progress and keep their output. This takes no lock if there is neither."""
        with_output = [outcome for outcome in outcomes if outcome.output is not None]
        if not with_output and not self._progress:
            return
        with self._lock:
            if self._progress:
                for outcome in outcomes:
                    self._progress.pop(outcome.key, None)
            for outcome in with_output:
                self._store_output(outcome.key, outcome.output or "")

    def done(self, keys: Sequence[int]) -> None:
        """Drop the progress of tasks that finished without output."""
        if self._progress:
            with self._lock:
                for key in keys:
                    self._progress.pop(key, None)

    def progress(self, key: int) -> Progress | None:
        return self._progress.get(key)

    def newest(self, count: int) -> list[Progress]:
        with self._lock:
            return list(self._progress.values())[-count:]

    def output(self, key: int) -> str | None:
        return self._output.get(key)

    def _store_output(self, key: int, text: str) -> None:
        self._output_characters += len(text) - len(self._output.pop(key, ""))
        self._output[key] = text
        while len(self._output) > OUTPUT_KEYS_MAX or self._output_characters > OUTPUT_CHARACTERS_MAX:
            _, evicted = self._output.popitem(last=False)
            self._output_characters -= len(evicted)
