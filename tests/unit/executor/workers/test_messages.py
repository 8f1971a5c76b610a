"""What a runner says gets through when it makes sense, and nothing else does."""

from __future__ import annotations

from typing import Any

import pytest
from msgpack import packb

from quorate.executor.errors import FrameError
from quorate.executor.handlers.declaration import Handler
from quorate.executor.running.ipc.frames import PROTOCOL
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.runners.messages import (
    AbandonedStopped,
    Heartbeat,
    RunnerMessage,
    TaskProgress,
    TasksAbandoned,
    TasksDone,
    TasksEnded,
    TasksRecalled,
    WorkerFailed,
    WorkerReady,
    parse_message,
)
from quorate.executor.values.task import Fault, Sample

SAMPLE = [0.1, 0.1, 0, 0.0, 0.0, 5, 0.0, True]
ROW = [3, "failed", b"r", "why", "trace", SAMPLE, "printed", [["E"], None, False, b"next", b""]]
PLAIN = [4, "done", b"r", None, None, None, None, None]
READ_ROW = ResultRow(
    3, "failed", b"r", "why", "trace", Sample(*SAMPLE), "printed", Fault(["E"], next_arguments=b"next")
)
FIELDS = Handler(name="a").to_fields()
HELLO = ["hello", PROTOCOL, "process", packb([FIELDS])]


@pytest.mark.parametrize(
    ("message", "said"),
    [
        (["done", [1, 2], [[2, *SAMPLE]]], TasksDone(numbers=[1, 2], samples=[(2, *SAMPLE)])),
        (["done", [], []], TasksDone(numbers=[], samples=[])),
        (["ended", [ROW, PLAIN]], TasksEnded(rows=[READ_ROW, ResultRow(*PLAIN)])),
        (["abandoned", [PLAIN]], TasksAbandoned(rows=[ResultRow(*PLAIN)])),
        (["stopped", [1]], AbandonedStopped(numbers=[1])),
        (["recalled", []], TasksRecalled(numbers=[])),
        (
            ["beat", 5, 0.5, 0, 1.5, 7, [[3, 6, 1]]],
            Heartbeat(rss_bytes=5, gil_wait_s=0.5, stuck=0, busy_cores=1.5, programs_bytes=7, programs=[(3, 6, 1)]),
        ),
        (["progress", 1, 1.0, None, "n"], TaskProgress(number=1, done=1.0, total=None, note="n")),
        (["refused", "why"], WorkerFailed(why="why")),
        (HELLO, WorkerReady(handlers=(Handler(name="a"),))),
    ],
)
def test_what_makes_sense_is_a_value(message: list[Any], said: RunnerMessage) -> None:
    assert parse_message(message) == said


def changed(row: list[Any], at: int, value: object) -> list[Any]:
    return [*row[:at], value, *row[at + 1 :]]


@pytest.mark.parametrize(
    "message",
    [
        ["nonsense"],
        ["done"],
        ["done", 1, []],
        ["done", ["x"], []],
        ["done", [1.0], []],
        ["done", [1 << 63], []],
        ["done", [1], [[2, *SAMPLE]]],
        ["done", [1], [[[], *SAMPLE]]],
        ["done", [1], [[1, *SAMPLE[1:]]]],
        ["done", [1], [[1, *changed(SAMPLE, 0, "x")]]],
        ["done", [1], [[1, *changed(SAMPLE, 0, float("nan"))]]],
        ["done", [1], [[1, *changed(SAMPLE, 0, float("inf"))]]],
        ["done", [1], [7]],
        ["ended", [ROW[1:]]],
        ["ended", ROW],
        ["ended", {}],
        *(["ended", [changed(ROW, at, value)]] for at, value in enumerate([None, "gone", "r", 1, 1, 1, 1, 1])),
        ["ended", [changed(ROW, 1, "unheard of")]],
        ["ended", [changed(ROW, 1, [])]],
        ["ended", [changed(ROW, 5, SAMPLE[1:])]],
        ["ended", [changed(ROW, 7, [["E"], None, False, None, b"", 1])]],
        ["ended", [changed(ROW, 7, [[1], None, False, None, b""])]],
        ["ended", [changed(ROW, 7, [["E"], None, False, "text", b""])]],
        ["ended", [changed(ROW, 7, [["E"], None, False, None, "text"])]],
        ["abandoned", [[1]]],
        ["stopped", 1],
        ["recalled", [None]],
        ["recalled", [[1]]],
        ["beat", 5, float("nan"), 0, 1.5, 7, [[3, 6, 1]]],
        ["beat", 5, 0.5, 0],
        ["beat", 5, 0.5, 0, 1.5, 7, [[3, 6]]],
        ["progress", "x", 1.0, None, "n"],
        ["progress", 1, 1.0, "x", "n"],
        ["refused", None],
        ["hello", PROTOCOL - 1, "process", packb([])],
        ["hello", PROTOCOL, "process", None],
        ["hello", PROTOCOL, "process", packb([1])],
        ["hello", PROTOCOL, "process", packb(1)],
        ["hello", PROTOCOL, "process", packb([FIELDS])[:-1]],
        ["hello", PROTOCOL, "process", packb([changed(FIELDS, 9, [1])])],
        ["hello", PROTOCOL, "process", packb([changed(FIELDS, 10, [[]])])],
        ["hello", PROTOCOL, "process", packb([changed(FIELDS, 3, -1)])],
    ],
    ids=repr,
)
def test_nonsense_is_an_error(message: list[Any]) -> None:
    with pytest.raises(FrameError):
        parse_message(message)


def test_identical_declarations_are_decoded_once() -> None:
    first, second = (parse_message(["hello", PROTOCOL, form, packb([FIELDS])]) for form in ("process", "loop"))
    assert first.handlers is second.handlers
