"""A worker that sends invalid messages is killed alone, while an internal error stops the executor and is logged.

In both cases, every task gets exactly one outcome.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.executor import ExecutorStopped, Status
from quorate.executor.scheduling.backlog import SchedulerBacklog
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.reports import SchedulerReports
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.scheduling.sender import Sender
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until, until_exists

pytestmark = pytest.mark.timeout(60)

Make = Callable[..., ExecutorHarness]


@pytest.mark.parametrize("error", [ValueError, RuntimeError])
@pytest.mark.parametrize(
    ("part", "name"),
    [
        (Labels, "observe"),
        (Sender, "ended"),
        (SchedulerBacklog, "offer"),
        (Scheduler, "tick"),
        (SchedulerReports, "rooms"),
    ],
)
def test_an_internal_error_stops_the_executor_and_every_task_gets_an_outcome(
    make_harness: Make,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    part: type,
    name: str,
    error: type[Exception],
) -> None:
    # Given tasks that run, that wait, and that are about to end
    one = make_harness(2)
    seqs = [one.offer("wait_for", str(tmp_path / "go"), str(tmp_path / f"started{n}")) for n in range(12)]
    seqs += [one.offer("wait_in_thread", str(tmp_path / "end"), str(tmp_path / "in thread"))]
    ending = one.offer("wait_in_loop", str(tmp_path / "end"), str(tmp_path / "in loop"))
    for each in ("started0", "in thread", "in loop"):
        until_exists(tmp_path / each)

    def fail(*_: object, **__: object) -> None:
        raise error("broken on purpose")

    # When a part of the core breaks
    monkeypatch.setattr(part, name, fail)
    (tmp_path / "end").touch()
    if part is SchedulerBacklog:
        one.outcome(ending)
        seqs += one.offer_many("add", [(1, 2)] * 100)
    # Then
    statuses = {one.outcome(seq).status for seq in (*seqs, ending)}
    assert statuses <= {Status.DONE, Status.LOST, Status.RETURNED}
    if part in (Labels, Sender):
        assert Status.DONE in {one.outcomes[seq].status for seq in (seqs[-1], ending)}
    until(lambda: not one.executor._owner.thread.is_alive(), "the thread goes on")
    with pytest.raises(ExecutorStopped):
        one.offer("add", 1, 2)
    assert "broken on purpose" in (one.executor._owner.failure or "")
    assert "the executor thread crashed" in caplog.text
    assert "without an outcome" not in caplog.text


SPEAK = """
import os, socket, struct, sys, time, msgpack
from quorate.executor import handler

@handler
def talk(message):
    body = msgpack.packb(message)
    for fd in range(3, 256):
        try:
            os.write(fd, struct.pack(">I", len(body)) + body) if os.readlink(f"/proc/self/fd/{fd}").startswith("socket") else None
        except OSError:
            pass
    time.sleep(600)
"""


@pytest.mark.parametrize(
    "message",
    [
        ["done", ["x"], []],
        ["done", [1], [[7, 0.0]]],
        ["ended", [[1, "done"]]],
        ["ended", [[1, "odd", None, None, None, None, None, None]]],
        ["recalled", [None]],
        ["stopped", {}],
        ["beat", 1],
        ["hello", 1, "process", []],
        ["nonsense"],
    ],
    ids=repr,
)
def test_an_invalid_message_kills_only_the_worker_that_sent_it(
    tmp_path: Path,
    module: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    message: list[object],
) -> None:
    (tmp_path / "speaking_handlers.py").write_text(SPEAK)
    caplog.set_level(logging.ERROR)
    one = ExecutorHarness([module, "speaking_handlers"])
    try:
        assert one.run("talk", message).status is Status.DIED
        assert one.value("add", 1, 2) == 3
        assert one.executor._owner.failure is None
        assert "sent an invalid message" in caplog.text
    finally:
        one.executor.stop(0.0)
