"""Stop hooks get time to run, however long the worker's last task took."""

import time
from pathlib import Path

import pytest

from quorate.executor import Status
from quorate.executor.engine import owner_thread
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until, until_exists

MODULE = """
import os, threading
from quorate.executor import handler, on_worker_stop

@handler
def wait_for(path, started):
    open(started, "w").close()
    while not os.path.exists(path):
        threading.Event().wait(0.002)

@on_worker_stop
def hang():
    threading.Event().wait()
"""


def test_stop_hooks_get_time_after_a_long_drain(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "hanging_hook.py").write_text(MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(owner_thread, "HOOKS_S", 3600.0)
    harness = ExecutorHarness(["hanging_hook"])
    owner, call = harness.executor._owner, harness.executor._intake.call
    try:
        seq = harness.offer("wait_for", str(tmp_path / "go"), str(tmp_path / "started"))
        until_exists(tmp_path / "started")
        (runner,) = call(lambda: [one for one in owner.supervisor.runners.values() if one.running()])
        began_s = time.monotonic()
        call(lambda: runner.drain(began_s - 7200))
        until(lambda: runner.last_busy_at_s > began_s, "a tick has seen the task")

        (tmp_path / "go").touch()
        assert harness.outcome(seq).status is Status.DONE
        call(lambda: owner._tick(time.monotonic()))
        assert runner.killed is None

        monkeypatch.setattr(owner_thread, "HOOKS_S", 0.0)
        monkeypatch.setattr(owner_thread, "BACKGROUND_S", 0.0)
        until(lambda: runner.killed is not None, "the worker is killed when the time for its hooks is over")
    finally:
        monkeypatch.setattr(owner_thread, "HOOKS_S", 0.0)
        for each in call(lambda: list(owner.supervisor.runners.values())):
            call(each.kill_as_crash)
        harness.executor.stop(0.0)
