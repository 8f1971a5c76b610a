"""A subprocess that a test controls with JSON lines on stdin and stdout.

Each line is a list: a message type followed by values. Lines that the process wrote before it died can still be read.
"""

from __future__ import annotations

import json
import os
import queue
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).parents[3]
ENVIRONMENT = {**os.environ, "PYTHONPATH": str(ROOT)}
END_S = 10.0
FAILURE_KINDS = ("ended", "error", "no answer")
LINES_MAX = 1_000_000  # limit on unread lines


class LineProcess:
    """One subprocess. A reader thread passes each output line to `heard`, and then queues it for `wait`."""

    def __init__(self, script: Path, arguments: Sequence[str], errors: Path) -> None:
        self.errors = errors
        with errors.open("ab") as file:
            self.process = subprocess.Popen(
                [sys.executable, str(script), *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=file,
                env=ENVIRONMENT,
            )
        self._lines: queue.Queue[list[Any]] = queue.Queue(LINES_MAX)
        self._reader = threading.Thread(target=self._read, name="lines", daemon=True)
        self._reader.start()

    def heard(self, line: list[Any]) -> None:
        """Hook for subclasses, called for each output line."""

    def _read(self) -> None:
        assert self.process.stdout is not None
        for data in self.process.stdout:
            if not data.endswith(b"\n"):
                break  # killed in the middle of a line
            line = json.loads(data)
            self.heard(line)
            self._lines.put(line)
        self._lines.put(["ended"])

    def tell(self, *command: Any) -> None:
        """Send a command. Fails the test if the process has exited."""
        assert self.process.stdin is not None
        try:
            self.process.stdin.write(json.dumps(command).encode() + b"\n")
            self.process.stdin.flush()
        except (BrokenPipeError, ValueError):  # the process has exited, or its pipe was closed
            pytest.fail(f"it had ended before it was told {command}; {self.last_words()}")

    def wait(self, *kinds: str, timeout_s: float = 20.0) -> list[Any]:
        """Like `wait_line`, but return only the values."""
        return self.wait_line(*kinds, timeout_s=timeout_s)[1:]

    def wait_line(self, *kinds: str, timeout_s: float = 20.0) -> list[Any]:
        """Return the next line of one of these types, skipping others.

        Fails the test on timeout, when the process exits, or on an unexpected "error" or "no answer" line.
        """
        deadline = time.monotonic() + timeout_s
        while True:
            try:
                line = self._lines.get(timeout=max(0.0, deadline - time.monotonic()))
            except queue.Empty:
                pytest.fail(f"no {kinds} within {timeout_s} s; {self.last_words()}")
            if line[0] in kinds:
                return line
            if line[0] in FAILURE_KINDS:
                pytest.fail(f"{line} before {kinds}; {self.last_words()}")

    def ask(self, *command: Any, answers: tuple[str, ...], timeout_s: float = 20.0) -> list[Any]:
        self.tell(*command)
        return self.wait(*answers, timeout_s=timeout_s)

    def forget_lines(self) -> None:
        """Discard all unread lines."""
        while not self._lines.empty():
            self._lines.get_nowait()

    def last_words(self) -> str:
        """Return the end of the process's stderr."""
        return self.errors.read_text(errors="replace")[-2000:]

    @property
    def running(self) -> bool:
        return self.process.poll() is None

    def pause(self) -> None:
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit. This also works while it is paused."""
        self._signal(signal.SIGKILL)
        self.close()

    def _signal(self, number: signal.Signals) -> None:
        if self.running:
            self.process.send_signal(number)

    def close(self) -> None:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        if self.running:
            self.process.kill()
        self.process.wait(END_S)
        self._reader.join(END_S)
        self.process.stdin.close()
        self.process.stdout.close()
