"""A worker without tasks sends heartbeats rarely, and resumes them for its next task."""

import time
from pathlib import Path

import pytest

from quorate.executor.running.worker_process.side_thread import BEAT_EVERY_S
from tests.integration.standalone_executor.executor_harness import await_file, await_that

pytestmark = pytest.mark.integration

BEATS = 4


def side_thread_wakeups(pid):
    """Count the wake-ups of a worker's second thread during several heartbeat intervals."""
    side = list(Path(f"/proc/{pid}/task").iterdir())[1] / "status"

    def count():
        return int(side.read_text().partition("\nvoluntary_ctxt_switches:")[2].split()[0])

    before = count()
    time.sleep(BEATS * BEAT_EVERY_S)
    return count() - before


@pytest.mark.parametrize("handler", ["wait_for", "wait_in_thread"])
def test_an_idle_worker_sleeps_until_its_next_task(make_harness, tmp_path, handler):
    one, started, go = make_harness(), tmp_path / "started", tmp_path / "go"
    pid = one.value(handler, str(tmp_path), str(tmp_path / "first"))
    await_that(lambda: side_thread_wakeups(pid) == 0, "the idle worker keeps waking up")

    seq = one.offer(handler, str(go), str(started))
    await_file(started)
    one.await_pids()
    busy = one.executor.place(seq, handler).pid

    assert all(side_thread_wakeups(busy) > 0 for _ in range(2))
    go.touch()
    assert one.outcome(seq).error is None
