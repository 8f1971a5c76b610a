"""The bounds of a run's log, in the worker process and in the executor."""

from __future__ import annotations

import math
import threading

from quorate import Context, testing
from quorate.executor.running.worker_process.reporting import log_buffer
from quorate.executor.running.worker_process.reporting.log_buffer import PROGRESS_EVERY_S, SEND_EVERY_S, LogBuffer
from quorate.executor.values.run_log import (
    PART_BYTES_MAX,
    VALUE_BYTES_MAX,
    VALUES_BYTES_MAX,
    VALUES_CUT,
    LogRow,
    RunLog,
    encode_progress,
    part_bytes,
)


def taken(buffer):
    return {number: [(kind, data) for kind, _, data in rows] for number, rows in buffer.take()}


def logged(rows):
    log = RunLog(1, 1, 1, 1)
    for row in rows:
        log.add(row)
    log.end("done", 0)
    return log.take()


def test_silent_tasks_need_no_wakeup_and_a_burst_needs_one():
    buffer, wakeups = LogBuffer(), []
    buffer.wake = lambda: wakeups.append(1)
    assert buffer.due_s == math.inf
    for text in "ab\udc80":
        buffer.output(1, text)
    assert (wakeups, buffer.is_due(5.0), taken(buffer)) == ([1], True, {1: [("output", b"ab?")]})
    buffer.output(1, "c")
    assert (buffer.is_due(5.0), buffer.is_due(5.0 + SEND_EVERY_S)) == (False, True)


def test_only_the_latest_progress_is_logged_and_keeps_its_place():
    buffer = LogBuffer()
    for done in range(100):
        buffer.progress(1, done, None, "")
    buffer.output(1, "a")
    assert taken(buffer) == {1: [("progress", encode_progress(99, None, "")), ("output", b"a")]}
    buffer.progress(1, 100, None, "")
    assert buffer.is_due(5.0)
    buffer.take()
    buffer.progress(1, 101, None, "")
    assert (buffer.is_due(5.1), buffer.is_due(5.0 + PROGRESS_EVERY_S)) == (False, True)


def test_a_full_buffer_drops_its_oldest_rows_and_says_so(monkeypatch):
    monkeypatch.setattr(log_buffer, "BUFFER_BYTES_MAX", 2 * (log_buffer.ROW_BYTES + 1))
    buffer = LogBuffer()
    for text in "abc":
        buffer.output(1, text)
    assert taken(buffer) == {1: [("cut", b""), ("output", b"bc")]}


def test_a_flood_waits_for_the_next_send_instead_of_displacing_another_task(monkeypatch):
    monkeypatch.setattr(log_buffer, "BUFFER_BYTES_MAX", 2 * (log_buffer.ROW_BYTES + 1))
    monkeypatch.setattr(log_buffer, "ROOM_WAIT_S", 60.0)
    buffer, sent = LogBuffer(), []
    buffer.emit(1, 7)
    buffer.output(2, "a")
    sender = threading.Timer(SEND_EVERY_S, lambda: sent.append(taken(buffer)))
    sender.start()
    buffer.output(2, "b")
    sender.join()
    assert [row for rows in (*sent, taken(buffer)) for row in rows.get(1, ())] == [("value", b"\x07")]


def test_values_are_cut_once_at_their_bound_and_come_in_small_parts():
    parts = logged([LogRow("value", 0, bytes(VALUE_BYTES_MAX))] * 30)
    rows = [row for part in parts for row in part.rows]
    assert [row.kind for row in rows] == ["value"] * (VALUES_BYTES_MAX // VALUE_BYTES_MAX) + ["cut", "end"]
    assert rows[-2].data.decode() == VALUES_CUT
    assert max(map(part_bytes, parts)) <= PART_BYTES_MAX
    assert parts[-1].first + len(parts[-1].rows) == len(rows)


def test_many_progress_reports_are_thinned_out_and_the_last_is_kept():
    rows = [row for part in logged(LogRow("progress", at, b"") for at in range(100_000)) for row in part.rows]
    assert (len(rows) < 7000, rows[-2].at_ms) == (True, 99_999)


def test_a_test_sees_the_emitted_values_as_a_follower_would():
    def stream(context: Context) -> None:
        context.emit(words := ["one"])
        words.append("two")
        context.emit(tuple(words))

    assert testing.run(stream).emitted == (["one"], ["one", "two"])
