"""Stop hooks get time to run, however long the worker's last task took."""

import time
from pathlib import Path

import pytest

from quorate.executor.owner_thread import DRAIN_S, HOOKS_S
from tests.integration.executor_desk import Desk, await_file

pytestmark = pytest.mark.unit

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
    desk = Desk(["hanging_hook"])
    owner, call = desk.executor._owner, desk.executor._intake.call
    try:
        seq = desk.offer("wait_for", str(tmp_path / "go"), str(tmp_path / "started"))
        await_file(tmp_path / "started")
        (runner,) = call(lambda: [one for one in owner.supervisor.runners.values() if one.running()])
        late_s = time.monotonic() + 10 * DRAIN_S  # a tick in the future suspends the regular ticks until then
        call(lambda: runner.drain(time.monotonic()))
        call(lambda: owner._tick(late_s))
        (tmp_path / "go").touch()
        desk.outcome(seq)
        call(lambda: owner._tick(late_s + HOOKS_S / 2))
        assert runner.killed is None
        call(lambda: owner._tick(late_s + 2 * HOOKS_S))
        assert runner.killed is not None
    finally:
        call(lambda: owner._tick(time.monotonic()))  # resume the regular ticks
        for each in call(lambda: list(owner.supervisor.runners.values())):
            call(each.end)
        desk.executor.stop(0.0)
