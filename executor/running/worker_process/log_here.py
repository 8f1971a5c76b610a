"""Collects the logs of handlers that run in the current process, for application tests that have no workers.

Their output still reaches the process's own streams and log handlers, where the test runner shows it.
"""

from __future__ import annotations

import logging
import secrets
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from quorate.executor.handlers.context import Context
from quorate.executor.retries import Retry
from quorate.executor.running.worker_process.reporting.task_log import RECORD_FORMAT
from quorate.executor.running.worker_process.task_context import context_of
from quorate.executor.values.run_log import RUN_BITS, LogKind, LogPart, LogRow, RunLog, encode_emitted, encode_progress
from quorate.executor.values.task import Outcome, Status, Task

LogReceiver = Callable[[list[LogPart]], None]


class LogsHere:
    """The logs of the tasks of one call. `receiver` gets each row as it is written, on the handler's thread."""

    def __init__(self, tasks: Sequence[Task], receiver: LogReceiver) -> None:
        self._tasks = tasks
        self._receiver = receiver
        self._logs: dict[int, RunLog] = {}  # by `seq`
        self._output: list[str] = []  # of a batch, for its failed tasks
        self._has_ended = False
        self._lock = threading.RLock()

    def context(self, task: Task, retry: Retry | None) -> Context:
        return context_of(
            task,
            retry,
            report=lambda *report: self._add(task, LogKind.PROGRESS, encode_progress(*report)),
            emit=lambda value: self._add(task, LogKind.VALUE, encode_emitted(value)),
        )

    @contextmanager
    def capturing(self) -> Iterator[None]:
        """Copy what this thread or coroutine prints and logs to the first task's log."""
        token = _current.set(self)
        _copies.enter()
        try:
            yield
        finally:
            _copies.leave()
            _current.reset(token)

    def printed(self, text: str) -> None:
        if len(self._tasks) > 1:
            self._output.append(text)
        self._add(self._tasks[0], LogKind.OUTPUT, text.encode("utf-8", "replace"))

    def end(self, outcomes: list[Outcome]) -> list[Outcome]:
        """End the logs with these outcomes, one for each task, and return them."""
        with self._lock:
            for index, (task, outcome) in enumerate(zip(self._tasks, outcomes, strict=True)):
                if index and self._output and outcome.status is not Status.DONE:
                    self._add(task, LogKind.OUTPUT, "".join(self._output).encode("utf-8", "replace"))
                if (log := self._logs.get(task.seq)) is not None:
                    log.end(outcome.status.value, _now_ms())
                    self._receiver(log.take())
            self._has_ended = True
        return outcomes

    def _add(self, task: Task, kind: LogKind, data: bytes) -> None:
        with self._lock:
            if not self._has_ended:
                if (log := self._logs.get(task.seq)) is None:
                    log = self._logs[task.seq] = RunLog(task.seq, task.key, task.attempt, secrets.randbits(RUN_BITS))
                log.add(LogRow(kind.value, _now_ms(), data))
                self._receiver(log.take())


class _CopiedStream:
    """A standard stream that also passes its text to the current logs."""

    def __init__(self, real: Any) -> None:
        self.real = real

    def write(self, text: str) -> Any:
        written = self.real.write(text)
        if text and (logs := _current.get()) is not None:
            logs.printed(text)
        return written

    def __getattr__(self, name: str) -> Any:
        return getattr(self.real, name)


class _Copies(logging.Handler):
    """Copies log records and the standard streams for as long as any handler runs."""

    def __init__(self) -> None:
        super().__init__()
        self.setFormatter(logging.Formatter(RECORD_FORMAT))
        self._users = 0
        self._users_lock = threading.Lock()

    def enter(self) -> None:
        with self._users_lock:
            self._users += 1
            if self._users == 1:
                sys.stdout, sys.stderr = (each and _CopiedStream(each) for each in (sys.stdout, sys.stderr))
                logging.getLogger().addHandler(self)

    def leave(self) -> None:
        with self._users_lock:
            self._users -= 1
            if not self._users:
                logging.getLogger().removeHandler(self)
                streams: tuple[Any, ...] = sys.stdout, sys.stderr
                sys.stdout, sys.stderr = (each.real if type(each) is _CopiedStream else each for each in streams)

    def emit(self, record: logging.LogRecord) -> None:
        try:
            text = self.format(record) + "\n"
            if (logs := _current.get()) is not None:
                logs.printed(text)
            if record.levelno >= logging.WARNING and logging.getLogger().handlers == [self]:
                getattr(sys.stderr, "real", sys.stderr).write(text)  # as Python does if there is no handler
        except Exception:
            self.handleError(record)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


_current: ContextVar[LogsHere | None] = ContextVar("quorate_logs_here", default=None)
_copies = _Copies()
