"""What tasks write goes on as lines to the real stderr of their process, where the node's log is: each names its task (shell).

A line is written at once and in one piece, so that those of many processes do not mix. A line that is a JSON object stays as it is: whoever
wrote it has a reader for it.
"""

from __future__ import annotations

import contextlib
import logging
import os

from quorate.executor.log_lines import LoggedTask, lines_of
from quorate.executor.printable import printable_json
from quorate.executor.task import LogForm

STDERR = 2


class TaskLines:
    def __init__(self, form: LogForm) -> None:
        self.formatter = lines_of(form)

    def printed(self, line: str, task: LoggedTask | None) -> None:
        if line.startswith("{") and line.endswith("}"):
            self.write(printable_json(line))
        elif line:
            self.logged(logging.makeLogRecord({"name": "output", "levelname": "INFO", "msg": line}), task)

    def logged(self, record: logging.LogRecord, task: LoggedTask | None) -> None:
        """`task`: None for what belongs to none."""
        if task is not None:
            record = logging.makeLogRecord(
                vars(record) | {"task": task}
            )  # other handlers see the one that they were given
        self.write(self.formatter.format(record))

    def write(self, line: str) -> None:
        """What cannot be written is lost: a task does not fail for its log."""
        data = memoryview(f"{line}\n".encode("utf-8", "replace"))
        with contextlib.suppress(OSError):
            while data:
                data = data[os.write(STDERR, data) :]
