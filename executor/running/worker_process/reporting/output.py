"""Captures a task's output for the task's log. Its tail goes into the outcome, and each line to the node's log.

`sys.stdout`, `sys.stderr` and the root logger write to the current capture. If tasks run concurrently, a context
variable holds the capture of each thread or coroutine. Otherwise one capture applies to the whole process, which
includes threads that the handler starts. Output outside a task goes to the real stderr, and the output of subprocesses
is not captured.
"""

from __future__ import annotations

import io
import sys
import threading
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, TextIO

from quorate.executor.running.worker_process.reporting.log_buffer import LogBuffer
from quorate.executor.running.worker_process.reporting.task_lines import TaskLines
from quorate.executor.values.run_log import TAIL_BYTES
from quorate.executor.values.task import Task
from quorate.executor.values.text.log_lines import LoggedTask, logged_alias


class Capture:
    """The tail of one task's output. Any thread can write to it.

    `task` is the running task, which is used to label log lines. `lines` writes to the
    node's log. If it is `None`, the output is only stored. `log` receives the text while `number` is that of a task.
    """

    __slots__ = ("_lines", "_lock", "_log", "_partial_line", "number", "task", "text")

    def __init__(self, lines: TaskLines | None = None, log: LogBuffer | None = None) -> None:
        self._log = log
        self.number = 0
        self.text = ""
        self.task: Task | None = None
        self._lines = lines
        self._partial_line = ""
        self._lock = threading.Lock()

    def keep(self, text: str) -> None:
        """Append text to the task's stored output."""
        with self._lock:
            self.text = (self.text + text[-TAIL_BYTES:])[-TAIL_BYTES:]
        if self.number and self._log is not None:
            self._log.output(self.number, text)

    def print(self, text: str) -> None:
        """Append text to the stored output, and write each completed line to the node's log."""
        self.keep(text)
        if self._lines is None:
            return
        with self._lock:
            *ended, self._partial_line = (self._partial_line + text).split("\n")
            if len(self._partial_line) > TAIL_BYTES:
                ended, self._partial_line = [*ended, self._partial_line], ""
        for line in ended:
            self._lines.printed(line, self.name)

    @property
    def name(self) -> LoggedTask | None:
        """The handler, key and attempt that label the task's log lines, or `None` outside a task."""
        if (task := self.task) is None:
            return None
        return LoggedTask(task.handler, task.key, task.attempt, logged_alias.get())

    def take(self) -> str | None:
        """Return and clear the captured text, at most `TAIL_BYTES` bytes, or return `None` if there is none."""
        if not self.text:
            return None
        if self._partial_line:
            self.print("\n")
        with self._lock:
            text, self.text = self.text, ""
        return text.encode("utf-8", "replace")[-TAIL_BYTES:].decode("utf-8", "ignore")


class Output:
    """Routes text to the current capture.

    `process_capture` is the capture for all threads, in a process that runs one task at a time. If `lines` is `None`,
    task output is not written to the node's log.
    """

    def __init__(self, lines: TaskLines | None = None) -> None:
        self.process_capture: Capture | None = None
        self.lines = lines
        self.log = LogBuffer()
        self.is_removed = False  # whether `remove` has restored the real streams
        self._current: ContextVar[Capture | None] = ContextVar("quorate_task_output", default=None)
        self._real: tuple[TextIO, TextIO] | None = None

    def capture(self) -> Capture:
        """Create a capture. It receives output once it is passed to `enter` or assigned to `process_capture`."""
        return Capture(self.lines, self.log)

    def enter(self, capture: Capture | None) -> None:
        """Direct the output of the current thread or coroutine to `capture`."""
        self._current.set(capture)

    @property
    def current(self) -> Capture | None:
        return self._current.get() or self.process_capture

    def write(self, text: str) -> None:
        capture = self.current
        if capture is not None:
            capture.print(text)
        else:
            self.write_to_real_stderr(text)

    def keep(self, text: str) -> None:
        """Add text to the current capture without logging it."""
        capture = self.current
        if capture is not None and not self.is_removed:
            capture.keep(text)

    def write_to_real_stderr(self, text: str) -> None:
        """Write text unchanged to the real stderr."""
        if self._real is not None:
            _, stderr = self._real
            stderr.write(text)
            stderr.flush()

    def install(self) -> None:
        """Replace `sys.stdout` and `sys.stderr`."""
        self._real = (sys.stdout, sys.stderr)
        sys.stdout, sys.stderr = OutputStream(self, sys.stdout), OutputStream(self, sys.stderr)

    def remove(self) -> None:
        """Restore the real streams in a forked child, where a capture's lock may be held forever."""
        if self._real is not None:
            sys.stdout, sys.stderr = self._real
            self.is_removed = True


def unbuffer_wrappers() -> None:
    """Turn off buffering in wrappers around the captured streams, which would give one task's output to a later task."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(Exception):  # the application may have closed or detached its wrapper
            if isinstance(stream, io.TextIOWrapper) and isinstance(stream.buffer, _Bytes):
                stream.reconfigure(write_through=True)


class OutputStream(io.TextIOBase):
    """A replacement for a standard stream that routes text by task. `fileno` returns the real descriptor."""

    mode = "w"
    line_buffering = True
    write_through = True

    def __init__(self, output: Output, real: TextIO | OutputStream) -> None:
        self._output = output
        self._real = real
        self.name: str = getattr(real, "name", "<output>")
        self.buffer = _Bytes(self)

    @property
    def encoding(self) -> str:  # type: ignore[override]
        return "utf-8"

    @property
    def errors(self) -> str:  # type: ignore[override]
        return "replace"

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._real.fileno()

    def detach(self) -> Any:
        """Return a binary stream for the caller to wrap. This stream stays usable."""
        return _Bytes(self)

    def reconfigure(self, **settings: object) -> None:
        """Accept the call that many scripts make. Captured output is always unbuffered UTF-8."""

    def write(self, text: str) -> int:
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        if text:
            self._output.write(text)
        return len(text)


class _Bytes(io.RawIOBase):
    """A replacement for `sys.stdout.buffer` that decodes bytes and captures them as text."""

    mode = "wb"

    def __init__(self, text: OutputStream) -> None:
        self._text = text
        self.name = text.name
        self.raw = self

    def fileno(self) -> int:
        return self._text.fileno()

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        view = bytes(data)
        # Not `self._text.write`, which an application may have replaced with a function that writes to this buffer.
        type(self._text).write(self._text, view.decode("utf-8", "replace"))
        return len(view)
