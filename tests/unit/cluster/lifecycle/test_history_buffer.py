"""What is noted of ended runs, and what is left out when there are too many."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.cluster.node.history.history_buffer import BUFFER_MAX, HistoryBuffer
from quorate.cluster.node.lifecycle.live_task import NO_OPTIONS, Record
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.formats.history_block import EndedRun, RunState
from quorate.executor import Task, encode_arguments

ENVELOPE = Envelope(handler="mail", kind="k", arguments=encode_arguments([7], {}), submitted_ms=5)
OPTIONS = {"tenant_id": "acme", "alias": "a", "tags": ["t"], "parent": 4, "retry_of": 6, "hidden": ["0"]}


def record(key, options=NO_OPTIONS):
    task = Task(key, key, 1, "mail", ENVELOPE.arguments, "k")
    return Record(task, 0, None, 0, None, submitted_ms=5, options=options)


class Clock:
    def __init__(self) -> None:
        self.now_ms = 1_000_000

    def __call__(self) -> int:
        return self.now_ms


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def history_buffer(clock: Clock) -> HistoryBuffer:
    return HistoryBuffer(now_ms=clock)


def test_runs_that_ended_well_are_told_with_their_times(history_buffer: HistoryBuffer) -> None:
    history_buffer.record_batch([record(1), record(2)], [1, 3], RunState.DONE, {2: 0.25})
    assert list(history_buffer.take()[0]) == [
        EndedRun(1, "mail", "k", "done", 1, 5, 1_000_000, arguments_text="7"),
        EndedRun(2, "mail", "k", "done", 3, 5, 1_000_000, 250, arguments_text="7"),
    ]
    assert not history_buffer.take()[0]


def test_a_batch_and_a_single_run_record_the_same_options(history_buffer: HistoryBuffer) -> None:
    history_buffer.record_batch([record(3, OPTIONS)], [1], RunState.EXPIRED, {})
    history_buffer.record(3, replace(ENVELOPE, options=OPTIONS), RunState.EXPIRED)
    expected = EndedRun(3, "mail", "k", "expired", 1, 5, 1_000_000, 0, "", 0, "acme", "***", "a", ("t",), 4, 6)
    assert list(history_buffer.take()[0]) == [expected] * 2


def test_a_failure_is_told_when_it_is_known_what_follows(history_buffer: HistoryBuffer, clock: Clock) -> None:
    history_buffer.save_failure_timing(1, 2.0)
    clock.now_ms += 500
    history_buffer.record(1, ENVELOPE, RunState.FAILED, attempt=3, error="OSError: no\nTraceback ..", after_s=10.0)
    assert list(history_buffer.take()[0]) == [
        EndedRun(1, "mail", "k", "failed", 3, 5, 1_000_000, 2000, "OSError: no", 1_010_500, arguments_text="7")
    ]


def test_runs_beyond_the_buffers_limit_are_counted(history_buffer: HistoryBuffer) -> None:
    history_buffer.record_batch([record(1)] * BUFFER_MAX, [1] * BUFFER_MAX, RunState.DONE, {})
    history_buffer.record_batch([record(2)] * 2, [1, 1], RunState.DONE, {})
    runs, left_out = history_buffer.take()
    assert (len(runs), left_out) == (BUFFER_MAX, 2)


def test_the_running_handlers_declaration_masks_a_task_that_was_submitted_without_it() -> None:
    history_buffer = HistoryBuffer({"mail": ["0"]}.get)
    history_buffer.record_batch([record(1)], [1], RunState.DONE, {})
    history_buffer.record(2, ENVELOPE, RunState.DEAD)
    assert [run.arguments_text for run in history_buffer.take()[0]] == ["***", "***"]


def test_nothing_is_noted_where_there_is_no_history() -> None:
    history_buffer = HistoryBuffer(is_enabled=False)
    history_buffer.save_failure_timing(1, 1.0)
    history_buffer.record(1, ENVELOPE, RunState.DEAD)
    history_buffer.record_batch([record(2)], [1], RunState.DONE, {})
    assert not any(history_buffer.take())
