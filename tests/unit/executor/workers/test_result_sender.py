"""Nothing that has ended is left behind in a runner that ends, and what was abandoned is told before its end."""

from __future__ import annotations

import socket
import threading
from typing import Any

from quorate.executor.errors import TaskCancelled
from quorate.executor.running.ipc.frames import FrameReader
from quorate.executor.running.worker_process.reporting.failure_reports import FailureReports
from quorate.executor.running.worker_process.reporting.log_buffer import LogBuffer
from quorate.executor.running.worker_process.reporting.output import Output
from quorate.executor.running.worker_process.reporting.result_sender import ResultSender
from quorate.executor.values.task import Fault, Sample, Status, Task


def read_all(end: socket.socket) -> list[list[Any]]:
    reader, messages = FrameReader(), []
    while data := end.recv(262_144):
        messages += reader.feed(data)
    return messages


def test_the_last_flush_waits_for_who_is_just_sending() -> None:
    ours, theirs = socket.socketpair()
    results = ResultSender(ours, FailureReports(Output()), LogBuffer())
    for number in range(3):
        results.end(number, Status.DONE, result=bytes(3_000_000))
    # Given somebody who stands still amid a frame, as the node does not read
    sender = threading.Thread(target=results.flush)
    sender.start()
    while not (results._lock.locked() and len(results.ended) < 3):
        pass
    go_on = threading.Event()
    heard: list[list[Any]] = []

    def read() -> None:
        go_on.wait()
        heard.extend(read_all(theirs))

    reader = threading.Thread(target=read)
    reader.start()
    # When
    results.done.append(9)
    go_on.set()
    results.flush_and_wait()
    # Then the process may end
    is_sent = not results.ended and not results.done
    ours.close()  # cuts off any frame that is still being sent
    sender.join()
    reader.join()
    theirs.close()
    assert is_sent
    assert sorted(row[0] for kind, rows, *_ in heard if kind == "ended" for row in rows) == [0, 1, 2]
    assert ["done", [9], []] in heard


def test_a_result_row_is_sent_as_an_array_in_the_order_of_the_protocol() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        results = ResultSender(ours, FailureReports(Output()), LogBuffer())
        sample, fault = Sample(2.0, 1.0), Fault(["E"], 3.0)
        results.end(1, Status.FAILED, result=b"r", error="e", trace="t", sample=sample, output="o", fault=fault)
        results.flush()
        ours.close()
        row = [
            1,
            "failed",
            b"r",
            "e",
            "t",
            [2.0, 1.0, 0.0, 0.0, 0.0, 0, 0.0, True],
            "o",
            [["E"], 3.0, False, None, b""],
        ]
        assert read_all(theirs) == [["ended", [row]]]


def test_that_a_task_was_abandoned_is_told_before_its_end_and_after_what_ended_earlier() -> None:
    ours, theirs = socket.socketpair()
    results = ResultSender(ours, FailureReports(Output()), LogBuffer())
    results.stopped.append(2)
    results.abandon(2, Task(0, 7, 1, "late", b""), None, TaskCancelled, "thread", None)
    results.end(1, Status.FAILED, error="why")
    results.done.append(3)
    results.flush()
    ours.close()
    assert [message[0] for message in read_all(theirs)] == ["done", "ended", "abandoned", "stopped"]
    theirs.close()
