"""Captures the log records that tasks emit, respecting the application's logging configuration.

A task's records are stored with the task (`Output.keep`). They also appear in the node's log, unless task output is
turned off there (`Output.lines` is None). Records from outside a task always appear in the node's log.

How the records are captured depends on how the application has configured logging:

- With no configuration, `TaskLog` becomes the root logger's handler. It writes records from INFO upward in the format
  of the node's log, which names the task.
- With only a level, as in `logging.basicConfig(level=...)`, `TaskLog` replaces the application's handler and uses that
  level.
- With a custom format, filter or class, the application's handler stays, because a program may parse its lines. If it
  writes to stdout or stderr, it gets a `_PassThroughStream`, which captures the lines without changing them.

A handler that cannot be redirected stays as it is, and its lines are captured as printed text.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import suppress

from quorate.executor.running.worker_process.reporting.output import Output, OutputStream, unbuffer_wrappers

RECORD_FORMAT = "%(levelname)s %(name)s: %(message)s"  # in the task's own log, so it need not name the task


class TaskLog(logging.Handler):
    """The root logger's handler, unless the application has configured its own output."""

    def __init__(self, output: Output) -> None:
        super().__init__()
        self._output = output
        self.setFormatter(logging.Formatter(RECORD_FORMAT))

    def emit(self, record: logging.LogRecord) -> None:
        if _is_already_written(logging.getLogger(record.name), self):
            return
        try:
            output = self._output
            task = output.current  # None outside a task
            text = self.format(record) + "\n"
            output.keep(text)
            if output.lines is not None:
                output.lines.logged(record, None if task is None else task.name)
            elif task is None:
                output.write_to_real_stderr(text)
        except Exception:
            self.handleError(record)

    def install(self) -> None:
        """Install log capture alongside the application's logging configuration.

        Call this again after any code that may have changed that configuration.
        """
        root = logging.getLogger()
        # Become the root's handler, unless the application has one there that accepts INFO.
        if self not in root.handlers and not any(each.level <= logging.INFO for each in root.handlers):
            root.addHandler(self)
            if root.level == logging.WARNING:  # Python's default
                root.setLevel(logging.INFO)
        # The worker has replaced stdout and stderr with `OutputStream` objects, to capture what tasks print. Records
        # must not be captured as printed text, so replace or redirect each handler that writes to one of these.
        for logger in _loggers():
            for handler in tuple(logger.handlers):
                with suppress(Exception):  # a library's handler may have a read-only stream, or none
                    self._redirect(logger, handler)
        unbuffer_wrappers()

    def _redirect(self, logger: logging.Logger, handler: logging.Handler) -> None:
        if not (isinstance(handler, logging.StreamHandler) and type(handler.stream) is OutputStream):
            return
        if logger is logging.getLogger() and _is_default(handler):
            logger.removeHandler(handler)
            self.setLevel(handler.level)
            logger.addHandler(self)
        else:
            handler.setStream(_PassThroughStream(self._output, handler.stream))

    def after_fork(self) -> None:
        """Stop capturing output in a child process that a task has forked."""
        self._output.remove()  # restores the real stdout and stderr
        if self._output.lines is None:
            logging.getLogger().removeHandler(self)


class _PassThroughStream(OutputStream):
    """A stream that captures and writes log lines without changing the application's format."""

    def write(self, text: str) -> int:
        self._output.keep(text)
        is_outside_task = self._output.current is None
        logs_task_output = self._output.lines is not None
        if is_outside_task or logs_task_output:
            self._output.write_to_real_stderr(text)
        return len(text)


def _loggers() -> Iterator[logging.Logger]:
    yield logging.getLogger()
    for known in tuple(logging.getLogger().manager.loggerDict.values()):
        if isinstance(known, logging.Logger):
            yield known


def _is_default(handler: logging.Handler) -> bool:
    """Return whether the handler does no more than the one that `logging.basicConfig()` creates."""
    if type(handler) is not logging.StreamHandler or handler.filters:
        return False
    formatter = handler.formatter
    return formatter is None or (type(formatter) is logging.Formatter and formatter._fmt == logging.BASIC_FORMAT)


def _is_already_written(logger: logging.Logger | None, task_log: logging.Handler) -> bool:
    """Return whether a stream handler on a non-root logger has already written the record."""
    while logger is not None and logger.parent is not None:
        if any(isinstance(each, logging.StreamHandler) for each in logger.handlers):
            return True
        logger = logger.parent if logger.propagate else None
    return False
