"""Results that the node has not been told yet. Threads that run tasks add them, any thread sends them.

The lists grow only at their end and are cut only at their front. Each step is one atomic operation of the interpreter, so adding needs no
lock. A sample is added before its number and sent no later than it, so the node always finds the task that it belongs to. In the same way
an abandoned task is told as abandoned before it is told as stopped.
"""

from __future__ import annotations

import os
import socket
import threading
from typing import Any

from quorate.executor.ipc.frames import encode_frame
from quorate.executor.task import Fault, Sample, Status
from quorate.executor.worker_process.calls import (
    NO_ARGUMENTS,
    HandlerCall,
    Interrupt,
    UnfinishedWork,
    ending,
    result_bytes,
)
from quorate.executor.worker_process.failure_reports import FailureReports

FLUSH_BYTES = 1_000_000
FRAME_RESULT_BYTES = 4_000_000  # results and output in one frame, so that it stays far below its limit
ENTRY_BYTES = 20_000  # bound of error, traceback and output of one entry, roughly
ABANDON_S = 5.0  # a task that was interrupted and still runs after this is abandoned


class ResultSender:
    """`done`: numbers of plain successes. `ended`: everything else, as lists of fields. `abandoned`: the same, of tasks whose code still
    runs; `stopped`: numbers of those of them whose code has ended after all."""

    def __init__(self, data: socket.socket, failures: FailureReports) -> None:
        self.done: list[int] = []
        self.samples: list[list[object]] = []
        self.ended: list[list[Any]] = []
        self.abandoned: list[list[Any]] = []
        self.stopped: list[int] = []
        self.held_bytes = 0
        self._data, self._failures = data, failures
        self._lock = threading.Lock()
        self._pid = os.getpid()

    def end(
        self,
        number: int,
        status: Status,
        *,
        result: bytes | None = None,
        error: str | None = None,
        trace: str | None = None,
        sample: Sample | None = None,
        output: str | None = None,
        fault: Fault | None = None,
    ) -> None:
        """Everything that is no plain success."""
        self.held_bytes += len(result or (fault and fault.next_arguments) or b"")
        fields = None if sample is None else list(sample)
        self.ended.append([number, status.value, result, error, trace, fields, output, fault])

    def succeed(self, number: int, task: list[Any], value: object, sample: Sample | None, output: str | None) -> None:
        """Report that the task's handler returned `value`."""
        if value is None and output is None:
            if sample is not None:
                self.samples.append([number, *sample])
            self.done.append(number)
            return
        try:
            result = result_bytes(task[3], value)
        except UnfinishedWork as error:
            self.fail(number, task, None, error, None, sample, output)
        else:
            self.end(number, Status.DONE, result=result, sample=sample, output=output)

    def fail(
        self,
        number: int,
        task: list[Any],
        call: HandlerCall | None,
        error: BaseException,
        why: Interrupt | None,
        sample: Sample | None,
        output: str | None,
    ) -> None:
        """The task ended with `error`; `why`: it had been interrupted with this."""
        status, text, trace, fault = ending(task[3], call, error, task[4], why)
        self.end(number, status, error=text, trace=trace, sample=sample, output=output, fault=fault)
        self._failures.run_failed(task, error, status, fault)

    def abandon(
        self, number: int, task: list[Any], call: HandlerCall | None, why: Interrupt, what: str, output: str | None
    ) -> None:
        """The task was interrupted and does not end. The node is told how it ended, and that it `stopped` if it does."""
        status, text, _, fault = ending(task[3], call, why(), NO_ARGUMENTS, why)
        text += f"; its {what} did not stop within {ABANDON_S:g} s and was abandoned"
        self.abandoned.append([number, status.value, None, text, None, None, output, fault])
        self._failures.run_failed(task, why(text), status, fault)

    def flush(self) -> None:
        """Sends all there is. If another thread is sending, that one looks again before it leaves. Raises OSError when the node is gone."""
        if os.getpid() != self._pid:
            os._exit(0)  # a copy of this process, made behind the interpreter's back
        while self._is_any_held:
            if not self._lock.acquire(blocking=False):
                return
            try:
                self._send()
            finally:
                self._lock.release()

    @property
    def _is_any_held(self) -> bool:
        return bool(self.done or self.ended or self.abandoned or self.stopped)

    def flush_last(self) -> None:
        """Before the process ends: when this returns, nothing is held and no thread is sending. Raises as `flush`."""
        with self._lock:
            while self._is_any_held:
                self._send()

    def _send(self) -> None:
        stopped = self.stopped[:]  # before the others are looked at: so all of these were told as abandoned
        del self.stopped[: len(stopped)]
        frames = b""
        if self.done:
            numbers = self.done[:]
            del self.done[: len(numbers)]
            samples = self.samples[:]
            del self.samples[: len(samples)]
            frames = encode_frame(["done", numbers, samples])
        frames = self._send_rows("ended", self.ended, frames)
        self.held_bytes = 0
        frames = self._send_rows("abandoned", self.abandoned, frames)
        if stopped:
            frames += encode_frame(["stopped", stopped])
        if frames:
            self._data.sendall(frames)

    def _send_rows(self, kind: str, rows: list[list[Any]], frames: bytes) -> bytes:
        """Sends `frames` with the first of them; returns what was not sent."""
        while rows:
            part, size_bytes = [], 0
            while rows and size_bytes < FRAME_RESULT_BYTES:
                part.append(rows.pop(0))
                size_bytes += len(part[-1][2] or b"") + ENTRY_BYTES
            self._data.sendall(frames + encode_frame([kind, part]))
            frames = b""
        return frames
