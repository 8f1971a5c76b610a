"""Formats log records as text or as JSON lines.

A record from a task has a `task` attribute with the handler, key and attempt. JSON lines also include any fields that
the program passed as `extra`.
"""

from __future__ import annotations

import json
import logging
from contextvars import ContextVar
from datetime import UTC, datetime
from typing import NamedTuple

from quorate.executor.values.task import LogForm
from quorate.executor.values.text.printable import printable, printable_json

TEXT_FORMAT = "%(asctime)s %(levelname)s %(name)s %(message)s"
STANDARD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName", "task"}

logged_alias = ContextVar("quorate_logged_alias", default="")  # a handler sets it for the lines of the running task


class LoggedTask(NamedTuple):
    """The task that wrote a log record. `alias` is its ID in another system, such as Celery, or ""."""

    handler: str
    key: int
    attempt: int
    alias: str = ""

    def __str__(self) -> str:
        return f"handler={self.handler} key={self.key} attempt={self.attempt}" + (self.alias and f" alias={self.alias}")


class TextLines(logging.Formatter):
    """Formats a record as text, with its task before the message and with control characters escaped."""

    def format(self, record: logging.LogRecord) -> str:
        return printable(super().format(record))

    def formatMessage(self, record: logging.LogRecord) -> str:
        task = getattr(record, "task", None)
        if isinstance(task, LoggedTask):
            record.message = f"{task} {record.message}"
        return super().formatMessage(record)


class JsonLines(logging.Formatter):
    """Formats a record as one line of JSON."""

    def format(self, record: logging.LogRecord) -> str:
        fields: dict[str, object] = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname,
            "logger": record.name,
            "message": record.getMessage(),
        }
        task = getattr(record, "task", None)
        if isinstance(task, LoggedTask):
            fields |= {name: value for name, value in task._asdict().items() if value or name != "alias"}
        # Add the attributes that came from `extra`, without overwriting the fields above.
        fields |= {
            name: value for name, value in vars(record).items() if name not in STANDARD_ATTRIBUTES | fields.keys()
        }
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        if record.stack_info:
            fields["stack"] = record.stack_info
        return printable_json(json.dumps(fields, ensure_ascii=False, default=str))


def log_formatter(form: LogForm) -> logging.Formatter:
    return JsonLines() if form is LogForm.JSON else TextLines(TEXT_FORMAT)
