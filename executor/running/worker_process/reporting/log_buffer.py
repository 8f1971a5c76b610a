"""Buffers what the tasks of a worker process write to their logs, until `ResultSender` sends it to the node.

Log rows travel on the same socket as the outcomes, and each outcome is preceded by the rows that are buffered. The node
therefore has a task's whole log when it gets the outcome. While tasks run, the side thread has the rows sent.

Adding needs no lock, because an interrupt can be raised at any point of a handler's call. The operations on the deque
and the dicts are atomic under the GIL.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from quorate.executor.values.run_log import OUTPUT_BYTES_MAX, TAIL_BYTES, LogKind, encode_emitted, encode_progress

SEND_EVERY_S = 0.025
PROGRESS_EVERY_S = 0.2
BUFFER_BYTES_MAX = 8_000_000  # half of the size limit of a frame
ROOM_WAIT_S, ROOM_POLL_S = 0.25, 0.002  # a full buffer blocks for this long, and then drops its oldest rows
ROW_BYTES = 40
JOINED_BYTES = 4000  # output is appended to the previous row until that has this size
_OUTPUT, _PROGRESS, _VALUE, _CUT = (
    kind.value for kind in (LogKind.OUTPUT, LogKind.PROGRESS, LogKind.VALUE, LogKind.CUT)
)

_Row = tuple[str, int, bytes]  # the fields of a `LogRow`


class LogBuffer:
    """The unsent rows, by task number. Any thread can add rows, and one at a time can `take` them.

    Attributes:
        wake: Called when there is something to send, but not again before the next `is_due`.
    """

    def __init__(self) -> None:
        self.wake: Callable[[], None] = lambda: None
        self._rows: deque[tuple[int, str, float, bytes]] = deque()
        self._bytes = 0  # approximate, because threads add to it without a lock
        self._overflowed: dict[int, float] = {}  # the tasks whose rows were dropped, with the time of the last one
        self._progress: dict[int, tuple[float, tuple[float, float | None, str]]] = {}  # the latest unlogged reports
        self._is_wanted = False
        self._send_s = self._progress_s = 0.0

    def __bool__(self) -> bool:
        return bool(self._rows)

    def output(self, number: int, text: str) -> None:
        if len(text) > OUTPUT_BYTES_MAX + TAIL_BYTES:  # the node would cut out the middle anyway
            text = text[:OUTPUT_BYTES_MAX] + text[-TAIL_BYTES:]
        self._add(number, _OUTPUT, text.encode("utf-8", "replace"))

    def emit(self, number: int, value: object) -> None:
        """Add a value of `Context.emit`. Raises `PayloadError`."""
        self._add(number, _VALUE, encode_emitted(value))

    def progress(self, number: int, done: float, total: float | None, note: str) -> None:
        """Note a report. Only the latest is logged: before the task's next row, or within `PROGRESS_EVERY_S`."""
        self._progress[number] = time.time(), (done, total, note)
        self._want()

    def log_progress(self, number: int) -> None:
        """Log the task's latest report now, unless it is already logged."""
        if (latest := self._progress.pop(number, None)) is not None:
            self._append(number, _PROGRESS, latest[0], encode_progress(*latest[1]))

    @property
    def due_s(self) -> float:
        """When `is_due` should be called next, on the monotonic clock."""
        return self._send_s if self._is_wanted else self._progress_s if self._progress else math.inf

    def is_due(self, now_s: float) -> bool:
        """Return whether the caller must now have the rows sent. Only the side thread calls this."""
        if now_s < self.due_s:
            return False
        if self._progress and now_s >= self._progress_s:
            self._progress_s = now_s + PROGRESS_EVERY_S
            for number in list(self._progress):
                self.log_progress(number)
        self._is_wanted, self._send_s = False, now_s + SEND_EVERY_S
        return bool(self._rows)

    def take(self) -> list[tuple[int, list[_Row]]]:
        """Remove and return the rows of each task, with its consecutive output joined."""
        by_task: dict[int, list[_Row]] = {}
        while self._overflowed:
            number, at_s = self._overflowed.popitem()
            by_task[number] = [(_CUT, int(at_s * 1000), b"")]
        self._bytes = 0
        with suppress(IndexError):  # another thread has dropped rows
            for _ in range(len(self._rows)):
                number, kind, at_s, data = self._rows.popleft()
                if (rows := by_task.get(number)) is None:
                    by_task[number] = [(kind, int(at_s * 1000), data)]
                elif kind == _OUTPUT == (last := rows[-1])[0] and len(last[2]) < JOINED_BYTES:
                    rows[-1] = kind, last[1], last[2] + data
                else:
                    rows.append((kind, int(at_s * 1000), data))
        return list(by_task.items())

    def _add(self, number: int, kind: str, data: bytes) -> None:
        if self._progress:
            self.log_progress(number)
        if self._bytes + ROW_BYTES + len(data) > BUFFER_BYTES_MAX and not self._overflowed:
            self._await_room(ROW_BYTES + len(data))
        self._append(number, kind, time.time(), data)
        if not self._is_wanted:  # most calls are prints, for which another function call counts
            self._want()

    def _append(self, number: int, kind: str, at_s: float, data: bytes) -> None:
        self._rows.append((number, kind, at_s, data))
        self._bytes += ROW_BYTES + len(data)
        if self._bytes > BUFFER_BYTES_MAX:
            self._drop_oldest()

    def _await_room(self, size: int) -> None:
        """Wait for the next send, so that one task's flood does not displace the rows of the others."""
        self._want()
        until_s = time.monotonic() + ROOM_WAIT_S
        while self._bytes + size > BUFFER_BYTES_MAX and time.monotonic() < until_s:
            time.sleep(ROOM_POLL_S)

    def _drop_oldest(self) -> None:
        with suppress(IndexError):  # another thread has taken the rows
            while self._bytes > BUFFER_BYTES_MAX:
                number, _, at_s, data = self._rows.popleft()
                self._overflowed[number] = at_s
                self._bytes -= ROW_BYTES + len(data)

    def _want(self) -> None:
        if not self._is_wanted:
            self._is_wanted = True
            self.wake()
