"""Writes task output to the real stderr, which is the node's log, as lines that name their task.

Each line is written unbuffered and in one piece, so that the lines of different processes do not mix. A line that is a
JSON object gets no prefix, because it is probably meant for a log parser.
"""

from __future__ import annotations

import contextlib
import logging
import os

from quorate.executor.values.task import LogForm
from quorate.executor.values.text.log_lines import LoggedTask, log_formatter
from quorate.executor.values.text.printable import printable_json

STDERR = 2


class TaskLines:
    """Writes lines in the node's log format: text or JSON."""

    def __init__(self, form: LogForm) -> None:
        self.formatter = log_formatter(form)

    def printed(self, line: str, task: LoggedTask | None) -> None:
        """Write a line that a handler printed, as an INFO record. Empty lines are dropped."""
        if line.startswith("{") and line.endswith("}"):
            self.write(printable_json(line))
        elif line:
            self.logged(logging.makeLogRecord({"name": "output", "levelname": "INFO", "msg": line}), task)

    def logged(self, record: logging.LogRecord, task: LoggedTask | None) -> None:
        """Write a log record. `task` is `None` if the record was logged outside a task."""
        if task is not None:
            # Make a copy, because other log handlers share the original.
            record = logging.makeLogRecord(vars(record) | {"task": task})
        self.write(self.formatter.format(record))

    def write(self, line: str) -> None:
        """Write a line and ignore errors, so that logging never fails a task."""
        data = memoryview(f"{line}\n".encode("utf-8", "replace"))
        with contextlib.suppress(OSError):
            while data:
                data = data[os.write(STDERR, data) :]
