"""A worker without tasks sends heartbeats rarely, and resumes them for its next task."""

import time
from pathlib import Path

import pytest

from quorate.executor.running.worker_process.side_thread import BEAT_EVERY_S
from tests.waiting import until, until_exists

MISSED_BEATS = 4
BUSY_WAKEUPS = 20  # more than a dozing thread has before `until` gives up


def side_thread_wakeups(pid):
    """Return how often a worker's second thread has woken up."""
    status = list(Path(f"/proc/{pid}/task").iterdir())[1] / "status"
    return int(status.read_text().partition("\nvoluntary_ctxt_switches:")[2].split()[0])


@pytest.mark.parametrize("handler", ["wait_for", "wait_in_thread"])
def test_an_idle_worker_sleeps_until_its_next_task(make_harness, tmp_path, handler):
    one, started, go = make_harness(), tmp_path / "started", tmp_path / "go"
    pid = one.value(handler, str(tmp_path), str(tmp_path / "first"))
    first_seen_at = {}  # by the number of wake-ups

    def is_dozing():
        seen_at = first_seen_at.setdefault(side_thread_wakeups(pid), time.monotonic())
        return time.monotonic() - seen_at > MISSED_BEATS * BEAT_EVERY_S

    until(is_dozing, "the idle worker keeps waking up")

    seq = one.offer(handler, str(go), str(started))
    until_exists(started)
    one.await_pids()
    busy = one.executor.place(seq, handler).pid
    before = side_thread_wakeups(busy)

    until(lambda: side_thread_wakeups(busy) > before + BUSY_WAKEUPS, "the busy worker sends no heartbeats")
    go.touch()
    assert one.outcome(seq).error is None
