"""The log of one run: what its handler prints, the progress that it reports, and the values that it emits.

A log consists of *rows*, which are numbered within their run and passed on in *parts*. The numbers let a reader drop a
part that it has seen before, and notice one that is missing.

Each kind of row has its own bound, so that a noisy library cannot displace the values that a follower is waiting for.
This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple

import msgpack

from quorate.executor.errors import PayloadError
from quorate.executor.values.encoding.payload import encode_value

OUTPUT_BYTES_MAX = 1_000_000  # per run
TAIL_BYTES = 16_384  # the end of longer output is kept too
VALUES_BYTES_MAX = 4_000_000  # per run
VALUE_BYTES_MAX = 256_000
ROW_BYTES = 16  # what a row counts as, in addition to its data
ROW_CHARACTERS_MAX = 16_000  # longer output is split into several rows
PART_BYTES_MAX = 300_000
PROGRESS_ROWS_PER_STEP = 1000  # after this many progress reports, only half as many of the next ones are logged
OVERFLOW_NOTES_MAX = 10
RUN_BITS = 52  # of `LogPart.run`, so that JavaScript represents it exactly

OUTPUT_CUT = "the output exceeds 1 MB: the rest is left out, except for the last 16 KB when the attempt ends"
VALUES_CUT = "the emitted values exceed 4 MB: the rest of this attempt's values are left out"
OVERFLOW = "entries are left out here, because the handler's process wrote them faster than they could be sent"


class LogKind(StrEnum):
    """The kind of an entry in a task's log.

    Attributes:
        OUTPUT: Text that the handler printed or logged.
        PROGRESS: A report made with `Context.progress`.
        VALUE: A value sent with `Context.emit`.
        CUT: A note that something is missing at this point, and why.
        END: The end of the run. Its text is the value of a `Status`, such as `done` or `failed`.
    """

    OUTPUT = "output"
    PROGRESS = "progress"
    VALUE = "value"
    CUT = "cut"
    END = "end"


class LogRow(NamedTuple):
    """One entry of a run's log.

    Attributes:
        kind: The value of a `LogKind`.
        at_ms: Unix time in milliseconds.
        data: UTF-8 text, an encoded value for `decode_value`, or for progress the encoded list `[done, total, note]`.
    """

    kind: str
    at_ms: int
    data: bytes


class LogPart(NamedTuple):
    """Consecutive rows of one run's log, as passed to the executor's `on_log` callback.

    Attributes:
        seq: The task's `seq`.
        key: The task's key.
        attempt: The attempt number.
        run: A random number that identifies the run. Two runs can have the same attempt number.
        first: The number of rows that the run has logged before these.
        rows: The rows.
    """

    seq: int
    key: int
    attempt: int
    run: int
    first: int
    rows: Sequence[LogRow]


def encode_emitted(value: object) -> bytes:
    """Encode a value of `Context.emit`. Raises `PayloadError`."""
    data = encode_value(value)
    if len(data) > VALUE_BYTES_MAX:
        raise PayloadError(
            f"emit: the encoded size is {len(data)} bytes, but the limit is {VALUE_BYTES_MAX}; emit it in smaller parts"
        )
    return data


def encode_progress(done: float, total: float | None, note: str) -> bytes:
    return bytes(msgpack.packb([done, total, note]))


def part_bytes(part: LogPart) -> int:
    """Return the approximate size of a part."""
    return ROW_BYTES * (4 + len(part.rows)) + sum([len(row.data) for row in part.rows])


class RunLog:
    """Applies the bounds to the rows of one run, and collects them until `take`."""

    def __init__(self, seq: int, key: int, attempt: int, run: int) -> None:
        self.key = key
        self.has_output = False
        self._identity = seq, key, attempt, run
        self._rows: list[LogRow] = []
        self._taken = 0
        self._output_bytes = self._values_bytes = self._overflows = 0
        self._tail = b""  # the end of the output beyond the bound
        self._reports = self._logged_reports = 0
        self._skipped_report: LogRow | None = None

    def add(self, row: LogRow) -> None:
        """Add a row from the handler's process. A `CUT` says that the process has dropped rows."""
        match row.kind:
            case LogKind.OUTPUT:
                self._add_output(row)
            case LogKind.VALUE:
                self._add_value(row)
            case LogKind.PROGRESS:
                self._add_progress(row)
            case LogKind.CUT if self._overflows < OVERFLOW_NOTES_MAX:
                self._overflows += 1
                self._note(LogKind.CUT, row.at_ms, OVERFLOW)

    def end(self, status: str, at_ms: int) -> None:
        """Add what was held back for the end, and the row that ends the run."""
        if self._tail:
            self._note(LogKind.OUTPUT, at_ms, self._tail.decode("utf-8", "ignore"))
        if self._skipped_report is not None:
            self._rows.append(self._skipped_report)
        self._note(LogKind.END, at_ms, status)

    def take(self) -> list[LogPart]:
        """Return the rows that are new since the last call."""
        parts: list[LogPart] = []
        rows: list[LogRow] = []
        size = 0
        for number, row in enumerate(self._rows, self._taken):
            size += ROW_BYTES + len(row.data)
            if not parts or size > PART_BYTES_MAX:
                rows, size = [], ROW_BYTES + len(row.data)
                parts.append(LogPart(*self._identity, number, rows))
            rows.append(row)
        self._taken, self._rows = self._taken + len(self._rows), []
        return parts

    def _add_output(self, row: LogRow) -> None:
        self.has_output = True
        if self._output_bytes > OUTPUT_BYTES_MAX:
            self._tail = (self._tail + row.data[-TAIL_BYTES:])[-TAIL_BYTES:]
            return
        size = self._output_bytes + ROW_BYTES + len(row.data)
        if len(row.data) <= ROW_CHARACTERS_MAX and size <= OUTPUT_BYTES_MAX:
            self._output_bytes = size
            self._rows.append(row)
            return
        text = row.data.decode("utf-8", "replace")
        for start in range(0, len(text), ROW_CHARACTERS_MAX):
            data = text[start : start + ROW_CHARACTERS_MAX].encode()
            self._output_bytes += ROW_BYTES + len(data)
            if self._output_bytes > OUTPUT_BYTES_MAX:
                self._note(LogKind.CUT, row.at_ms, OUTPUT_CUT)
                self._tail = text[start:].encode()[-TAIL_BYTES:]
                return
            self._rows.append(LogRow(row.kind, row.at_ms, data))

    def _add_value(self, row: LogRow) -> None:
        if self._values_bytes <= VALUES_BYTES_MAX:
            self._values_bytes += ROW_BYTES + len(row.data)
            if self._values_bytes <= VALUES_BYTES_MAX:
                self._rows.append(row)
            else:
                self._note(LogKind.CUT, row.at_ms, VALUES_CUT)

    def _add_progress(self, row: LogRow) -> None:
        """Thin the reports out instead of cutting them, so that a long task still shows that it advances."""
        self._reports += 1
        if self._reports % (1 << self._logged_reports // PROGRESS_ROWS_PER_STEP):
            self._skipped_report = row
        else:
            self._skipped_report = None
            self._logged_reports += 1
            self._rows.append(row)

    def _note(self, kind: LogKind, at_ms: int, text: str) -> None:
        self._rows.append(LogRow(str(kind), at_ms, text.encode()))
