"""Records calls and their answers in files, as input for the linearizability checker.

One line is written before a call and one after it, unbuffered, so a killed process can at most tear its last line. A
call without a second line may have taken effect at any time, or never. A refused call had no effect and is dropped.
Times come from CLOCK_MONOTONIC, which all processes share. They are read before the first line and after the answer, so
a slow writer can only widen a call's interval.
"""

from __future__ import annotations

import itertools
import json
import os
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, TypeVar

from quorate.consensus import Refused

Answer = TypeVar("Answer")
HISTORY_BYTES_MAX = 256 * 1024 * 1024  # far more than any test writes


class HistoryDamaged(ValueError):
    """A history file contains an invalid line."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordedCall:
    """One call. `answer` and `returned_ns` are None if it never returned.

    `session` and `session_after` are the sessions that the caller believed it held before and after the call.
    """

    node: str
    operation: str
    arguments: dict[str, Any]
    answer: Any
    invoked_ns: int
    returned_ns: int | None
    session: int | None
    session_after: int | None


class Recorder:
    """Writes the history file of one process. Thread-safe. `session()` is read before and after each call."""

    def __init__(
        self,
        file: Path,
        *,
        node: str,
        session: Callable[[], int | None] = lambda: None,
        refused: tuple[type[Exception], ...] = (Refused,),
        clock_ns: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self._file = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        self._node, self._session, self._refused, self._clock_ns = node, session, refused, clock_ns
        self._numbers = itertools.count(1)

    def call(self, operation: str, arguments: dict[str, Any], ask: Callable[[], Answer]) -> Answer:
        """Call `ask`, which must return plain JSON, and record it.

        Exceptions propagate. One of the `refused` types drops the call from the history; any other leaves it
        unanswered.
        """
        number = next(self._numbers)
        session, at = self._session(), self._clock_ns()
        line = {"call": number, "node": self._node, "operation": operation, "arguments": arguments}
        self._write({**line, "session": session, "at": at})
        try:
            answer = ask()
        except self._refused:
            self._write({"refused": number})
            raise
        at = self._clock_ns()
        self._write({"answered": number, "answer": answer, "session": self._session(), "at": at})
        return answer

    def _write(self, line: dict[str, Any]) -> None:
        data = json.dumps(line, separators=(",", ":")).encode() + b"\n"
        if os.write(self._file, data) != len(data):
            raise OSError("a line of the history was only written in part: is the disk full?")

    def close(self) -> None:
        os.close(self._file)

    def __enter__(self) -> Recorder:
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.close()


def read_history(files: Iterable[Path]) -> list[RecordedCall]:
    """Return all calls that were not refused, by start time. Raises `HistoryDamaged`, but ignores a torn last line."""
    calls = [call for file in files for call in _read_file(file)]
    return sorted(calls, key=lambda call: call.invoked_ns)


def _read_file(file: Path) -> list[RecordedCall]:
    if file.stat().st_size > HISTORY_BYTES_MAX:
        raise HistoryDamaged(f"{file} is larger than {HISTORY_BYTES_MAX} bytes")
    *whole, _torn = file.read_bytes().split(b"\n")
    started: dict[int, dict[str, Any]] = {}
    ended: dict[int, dict[str, Any]] = {}
    for index, data in enumerate(whole, 1):
        try:
            line = json.loads(data)
            if "call" in line:
                started[line["call"]] = line
            elif "refused" in line:
                del started[line["refused"]]
            else:
                ended[line["answered"]] = line
        except (ValueError, KeyError, TypeError) as error:
            raise HistoryDamaged(f"{file}, line {index} is no line of a history: {data[:80]!r}") from error
    if lost := ended.keys() - started.keys():
        raise HistoryDamaged(f"{file} has answers to calls that it does not have: {sorted(lost)[:5]}")
    return [_joined(line, ended.get(number)) for number, line in started.items()]


def _joined(line: dict[str, Any], end: dict[str, Any] | None) -> RecordedCall:
    return RecordedCall(
        node=line["node"],
        operation=line["operation"],
        arguments=line["arguments"],
        answer=None if end is None else end["answer"],
        invoked_ns=line["at"],
        returned_ns=None if end is None else end["at"],
        session=line["session"],
        session_after=None if end is None else end["session"],
    )
