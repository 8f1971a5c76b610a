"""Buffers task results and sends them to the node. Any thread can add or send them.

This code runs in a worker process, where a task is identified by its `number`. Most tasks succeed without a result or
output, and only their numbers are sent. Any other outcome is sent as a `ResultRow`.

On a timeout or cancellation, an exception called an *interrupt* is raised in the task. A task that keeps running is
*abandoned*: its outcome is sent immediately, and the task is reported again, as *stopped*, if its code ever ends.

Adding a result needs no lock. The buffers are lists that grow at the end and shrink at the front, and each of these
operations is atomic under the GIL. The node relies on two rules of order: a task's sample, cost and log arrive no later
than its outcome, and a task is reported as abandoned before it is reported as stopped.
"""

from __future__ import annotations

import os
import socket
import threading

from quorate.executor.running.ipc.frames import encode_frame
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.worker_process.calls import (
    HandlerCall,
    Interrupt,
    UnfinishedWork,
    describe_failure,
    result_bytes,
)
from quorate.executor.running.worker_process.reporting.failure_reports import FailureReports
from quorate.executor.running.worker_process.reporting.log_buffer import LogBuffer
from quorate.executor.values.encoding.payload import NO_ARGUMENTS
from quorate.executor.values.task import Fault, Sample, Status, Task

FLUSH_BYTES = 1_000_000  # callers flush when `unsent_bytes` exceeds this
FRAME_RESULT_BYTES = 4_000_000  # result and output bytes per frame, far below the frame size limit
ROW_TEXT_BYTES = 20_000  # rough bound on the error, traceback and output of one result row
ABANDON_S = 5.0  # a task that is still running this long after its interrupt is abandoned


class ResultSender:
    """The results that have not been sent yet.

    `data` is the socket to the node. `failures` is notified of every failed run. `log` has the rows of the tasks' logs.

    Attributes:
        done: The numbers of tasks that succeeded without a result or output.
        samples: For the measured tasks in `done`, the task number followed by the fields of its `Sample`.
        ended: The result rows of all other tasks that have ended.
        abandoned: The result rows of abandoned tasks, whose code is still running.
        stopped: The numbers of abandoned tasks whose code has since ended.
        costs: The corrected costs, by task number.
        unsent_bytes: The approximate size of the unsent results.
    """

    def __init__(self, data: socket.socket, failures: FailureReports, log: LogBuffer) -> None:
        self._log = log
        self.done: list[int] = []
        self.samples: list[list[object]] = []
        self.ended: list[ResultRow] = []
        self.abandoned: list[ResultRow] = []
        self.stopped: list[int] = []
        self.costs: dict[int, int] = {}
        self.unsent_bytes = 0
        self._socket = data
        self.failures = failures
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
        """Add a result row, for any outcome other than a success without a result or output."""
        # Count the one part that can be large: the result, or a failure's arguments for the next attempt.
        self.unsent_bytes += len(result or (fault and fault.next_arguments) or b"")
        self.ended.append(ResultRow(number, status.value, result, error, trace, sample, output, fault))

    def succeed(self, number: int, task: Task, value: object, sample: Sample | None, output: str | None) -> None:
        """Report that the task's handler returned `value`."""
        if value is None and output is None:
            if sample is not None:
                self.samples.append([number, *sample])  # before the number, because another thread may be sending
            self.done.append(number)
            return
        try:
            result = result_bytes(task.handler, value)
        except UnfinishedWork as error:
            self.fail(number, task, call=None, error=error, why=None, sample=sample, output=output)
        else:
            self.end(number, Status.DONE, result=result, sample=sample, output=output)

    def fail(
        self,
        number: int,
        task: Task,
        call: HandlerCall | None,
        error: BaseException,
        why: Interrupt | None,
        sample: Sample | None,
        output: str | None,
    ) -> None:
        """Report that the task raised `error`. `why` is the interrupt that it received, if any."""
        status, text, trace, fault = describe_failure(task.handler, call, error, task.arguments, why)
        self.end(number, status, error=text, trace=trace, sample=sample, output=output, fault=fault)
        self.failures.run_failed(task, error, status, fault)

    def abandon(
        self, number: int, task: Task, call: HandlerCall | None, why: Interrupt, what: str, output: str | None
    ) -> None:
        """Report a task that ignores its interrupt. If it ends later, the caller adds it to `stopped`.

        `why` is the class of the interrupt. `what` is "thread" or "coroutine", for the error message.
        """
        status, text, _, fault = describe_failure(task.handler, call, why(), NO_ARGUMENTS, why)
        text += f"; its {what} did not stop within {ABANDON_S:g} s and was abandoned"
        self.abandoned.append(ResultRow(number, status.value, error=text, output=output, fault=fault))
        self.failures.run_failed(task, why(text), status, fault)

    def flush(self) -> None:
        """Send all results, or leave them to a thread that is already sending. Raises `OSError` if the node is gone."""
        if os.getpid() != self._pid:
            os._exit(0)  # a child that was forked without Python's fork hooks, such as by C code
        while self._has_unsent:
            if not self._lock.acquire(blocking=False):
                return
            try:
                self._send()
            finally:
                self._lock.release()

    @property
    def _has_unsent(self) -> bool:
        return bool(self.done or self.ended or self.abandoned or self.stopped or self._log)

    def flush_and_wait(self) -> None:
        """Like `flush`, but wait until everything has been sent. Call this before the process exits."""
        with self._lock:
            while self._has_unsent:
                self._send()

    def _send(self) -> None:
        """Send the buffered results once. The caller holds the lock, but other threads may still append."""
        stopped = self.stopped[:]  # taken first, so that their `abandoned` rows are sent before them
        del self.stopped[: len(stopped)]
        frames = b""
        if self.done:
            numbers = self.done[:]
            del self.done[: len(numbers)]
            samples = self.samples[:]
            del self.samples[: len(samples)]
            frames = self._with_reports(["done", numbers, samples])
        frames = self._send_rows("ended", self.ended, frames)
        self.unsent_bytes = 0
        frames = self._send_rows("abandoned", self.abandoned, frames)
        if stopped:
            frames += encode_frame(["stopped", stopped])
        if frames := frames + self._log_frame():
            self._socket.sendall(frames)

    def _with_reports(self, message: list[object]) -> bytes:
        """Encode a message with outcomes, preceded by the log rows and the corrected costs that are buffered."""
        costs = [encode_frame(["cost", *self.costs.popitem()]) for _ in range(len(self.costs))]
        return b"".join([self._log_frame(), *costs, encode_frame(message)])

    def _log_frame(self) -> bytes:
        return encode_frame(["log", self._log.take()]) if self._log else b""

    def _send_rows(self, kind: str, rows: list[ResultRow], frames: bytes) -> bytes:
        """Send and remove all `rows`, as messages of type `kind`, and return the bytes that are still unsent.

        `frames` are earlier frames, which share a system call with the first rows. If there are no rows, nothing is
        sent and `frames` is returned.
        """
        while rows:
            part, size_bytes = [], 0
            while rows and size_bytes < FRAME_RESULT_BYTES:
                row = rows.pop(0)
                part.append(row)
                size_bytes += len(row.result or b"") + ROW_TEXT_BYTES
            self._socket.sendall(frames + self._with_reports([kind, part]))
            frames = b""
        return frames
