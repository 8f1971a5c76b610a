"""When a handler crashes or blocks its worker, only that task is charged, and unstarted tasks run normally."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.executor import Executor, Form, Lane, Reason, Status, Task, encode_arguments
from tests.integration.standalone_executor.executor_harness import WAIT_S, ExecutorHarness, is_alive, kill
from tests.waiting import until, until_exists

pytestmark = pytest.mark.slow

Make = Callable[..., ExecutorHarness]


def settle_as_brief(one: ExecutorHarness, handler: str, *args: object) -> None:
    """Run the handler often enough that its tasks are sent in batches."""
    for seq in one.offer_many(handler, [args] * 1000):
        assert one.outcome(seq).status is Status.DONE


@pytest.mark.parametrize(
    ("handler", "how"), [("segfault", "SIGSEGV"), ("leave_at_once", "exit code 7"), ("close_everything", "ended")]
)
@pytest.mark.usefixtures("wait_for_exit_codes")
def test_a_crash_costs_only_its_own_task_and_reports_the_cause(make_harness: Make, handler: str, how: str) -> None:
    one = make_harness()
    died = one.run(handler)
    assert (died.status, how in (died.error or "")) == (Status.DIED, True), died
    assert handler in (died.error or "")
    assert one.value("add", 1, 2) == 3
    assert one.executor.statistics().died == 1


def test_a_crash_in_a_batch_charges_only_the_culprit_and_later_tasks_still_run(make_harness: Make) -> None:
    one = make_harness()
    settle_as_brief(one, "brief", 0, -1)
    # When
    seqs = one.offer_many("brief", [(number, 30) for number in range(64)])
    # Then
    statuses = [one.outcome(seq).status for seq in seqs]
    assert statuses[30] is Status.DIED
    assert set(statuses[:30]) <= {Status.DONE, Status.LOST}
    assert set(statuses[31:]) == {Status.DONE}


def test_a_kill_from_outside_fails_only_the_task_in_that_worker(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness(2)
    runs = [one.offer("wait_for", str(tmp_path / "go"), str(tmp_path / f"started{n}")) for n in range(2)]
    for n in range(2):
        until_exists(tmp_path / f"started{n}")
    one.await_pids()
    busy = [runner.pid for runner in one.executor.statistics().runners if runner.running]
    kill(busy[0])
    one.until(lambda: len(one.outcomes) == 1, "nothing died")
    (tmp_path / "go").touch()
    statuses = sorted(one.outcome(seq).status for seq in runs)
    assert statuses == [Status.DIED, Status.DONE]


def test_a_forked_copy_that_returns_from_the_handler_reports_nothing(make_harness: Make) -> None:
    one = make_harness()
    assert one.value("fork_and_leave", "") == "original"
    assert one.value("add", 1, 2) == 3


@pytest.mark.usefixtures("wait_for_exit_codes")
def test_a_forked_copy_that_outlives_its_worker_does_not_hide_the_death(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness()
    died = one.run("fork_and_stay", str(tmp_path / "go"))
    (tmp_path / "go").touch()
    assert (died.status, "SIGKILL" in (died.error or "")) == (Status.DIED, True)
    assert one.value("add", 1, 2) == 3


def test_a_crash_in_a_thread_worker_charges_all_its_running_tasks(make_harness: Make, tmp_path: Path) -> None:
    """The executor cannot know which of them caused it."""
    one = make_harness()
    neighbour = one.offer("wait_in_thread", str(tmp_path / "go"), str(tmp_path / "started"))
    until_exists(tmp_path / "started")
    assert one.run("crash_in_thread").status is Status.DIED
    assert one.outcome(neighbour).status is Status.DIED


def test_a_task_that_died_twice_in_a_shared_worker_runs_alone(make_harness: Make) -> None:
    one = make_harness()
    one.run("crash_in_thread")
    alone = one.offer("crash_in_thread", attempt=3)
    assert "crash_in_thread" in (one.outcome(alone).error or "")
    reasons = [reason.subject for reason in one.executor.reasons() if "process)" in reason.subject]
    assert reasons, one.executor.reasons()


def test_the_worker_of_an_uninterruptible_thread_is_replaced_after_its_other_tasks(
    make_harness: Make, tmp_path: Path
) -> None:
    one = make_harness()
    first = one.offer("wait_in_thread", str(tmp_path / "go"), str(tmp_path / "started"))
    until_exists(tmp_path / "started")
    one.await_pids()
    (runner,) = [each for each in one.executor.statistics().runners if each.running]
    deaf = one.offer("deaf_thread", str(tmp_path / "never"))
    until(lambda: any("did not stop" in reason.why for reason in one.executor.reasons()), "no reason was recorded")
    assert one.value("wait_in_thread", str(tmp_path), str(tmp_path / "started")) != runner.pid
    assert one.outcomes.keys().isdisjoint({first, deaf})
    (tmp_path / "go").touch()
    assert [one.outcome(seq).status for seq in (first, deaf)] == [Status.DONE, Status.TIMED_OUT]
    assert not is_alive(runner.pid)


@pytest.mark.parametrize("handler", ["hold_the_loop", "hold_the_loop_in_a_subtask"])
def test_a_blocking_call_in_a_coroutine_kills_no_task(make_harness: Make, tmp_path: Path, handler: str) -> None:
    one, gate = make_harness(), tmp_path / "gate"
    neighbour = one.offer("wait_in_loop", str(gate), str(tmp_path / "started"))
    until_exists(tmp_path / "started")
    blocking = one.offer(handler, str(gate))
    until(lambda: any("blocks its event loop" in each.why for each in one.executor.reasons()), "it is not noticed")
    assert one.value("later", 7) == 7  # in a new loop
    gate.touch()
    assert [one.outcome(seq).status for seq in (neighbour, blocking)] == [Status.DONE] * 2


def test_a_start_hook_that_leaves_a_loop_running_is_named_as_the_cause(tmp_path: Path, monkeypatch) -> None:
    source = """
import asyncio
from quorate.executor import handler, on_worker_start
@on_worker_start
def browser(): asyncio._set_running_loop(asyncio.new_event_loop())
@handler
async def ping(): pass
"""
    (tmp_path / "looping_hook.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    one = ExecutorHarness(["looping_hook"])
    try:
        one.offer("ping")
        # The delay has doubled twice, which it does not for a worker that reports itself ready and then crashes.
        until(lambda: any(each.decision == "replace in 0.4 s" for each in one.executor.reasons()), "no backoff")
        assert any("left an event loop running" in each.why for each in one.executor.reasons())
    finally:
        one.executor.stop(0.0)


def test_only_the_task_that_blocks_the_event_loop_is_charged(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness()
    neighbour = one.offer("wait_in_loop", str(tmp_path / "never"), str(tmp_path / "started"))
    until_exists(tmp_path / "started")
    stuck = one.run("hang_the_loop")
    assert (stuck.status, "5 s" in (stuck.error or "")) == (Status.TIMED_OUT, True), stuck
    assert one.outcome(neighbour).status is Status.LOST


def test_a_worker_is_recycled_after_recycle_after_tasks(make_harness: Make) -> None:
    one = make_harness()
    pids = [one.value("worn") for _ in range(25)]
    assert len(set(pids)) >= 3
    assert one.executor.statistics().died == 0


def test_a_runner_that_grows_is_replaced_without_losing_a_task(make_harness: Make) -> None:
    one = make_harness()
    pids: list[int] = []

    def is_replaced() -> bool:
        pids.append(one.value("rich", 20))
        time.sleep(0.05)  # bounds the growth between two heartbeats
        return any("MB" in reason.why for reason in one.executor.reasons()) and not is_alive(pids[0])

    until(is_replaced, "a process that grows without bound was kept")
    assert one.executor.statistics().died == 0
    assert one.value("rich", 1) != pids[0]


def test_a_module_that_breaks_later_is_reloaded_with_backoff_and_a_reason(
    make_harness: Make, tmp_path: Path, module: str
) -> None:
    one = make_harness()
    assert one.value("add", 1, 2) == 3
    (tmp_path / f"{module}.py").write_text("raise RuntimeError('broken by a deployment')")

    def reasons() -> list[Reason]:
        return [reason for reason in one.executor.reasons() if "broken by a deployment" in reason.why]

    for pid in one.pids():
        kill(pid)
    until(lambda: len(reasons()) >= 3, "the reason is not shown")
    assert any(" s" in reason.decision for reason in reasons()), reasons()  # "replace in 0.4 s"
    (tmp_path / f"{module}.py").write_text(
        "from quorate.executor import handler\n@handler\ndef add(a, b): return a + b\n"
    )
    assert one.outcome(one.offer("add", 2, 3)).status is Status.DONE


def test_the_fork_server_may_die_and_runners_are_still_replaced(make_harness: Make) -> None:
    one = make_harness()
    before = one.pids()
    for _ in range(3):
        # A worker forked by the previous fork server may run the task before the next fork server exists.
        until(lambda: one.executor.fork_server_pid is not None, "there is no fork server")
        kill(one.executor.fork_server_pid)
        for pid in one.pids():
            kill(pid)
        assert one.value("add", 1, 2) == 3
    assert not before & one.pids()


def test_a_warm_spare_takes_over_immediately(make_harness: Make, tmp_path: Path, module: str) -> None:
    """The module no longer finishes loading, so any worker that runs a task after the kill existed before it."""
    one = make_harness()
    assert one.value("add", 1, 2) == 3

    def ready() -> int:
        runners = one.executor.statistics().runners
        return sum(runner.form is Form.PROCESS and runner.state == "ready" for runner in runners)

    until(lambda: ready() == 3, "two workers and a warm spare were expected")
    source = tmp_path / f"{module}.py"
    source.write_text("import time\ntime.sleep(1000)\n" + source.read_text())
    kill(one.value("pid"))
    for _ in range(2):
        assert one.value("add", 1, 2) == 3
    until(lambda: ready() == 2, "only the two surviving workers should be ready")


def test_no_process_remains_when_the_program_is_killed(tmp_path: Path, module: str) -> None:
    """This includes the fork server, and workers that hang in C code or ignore interrupts."""
    program = os.fork()
    if program == 0:
        try:
            one = ExecutorHarness([module], workers=2)
            one.offer("deaf", str(tmp_path / "started"), str(tmp_path / "never"))
            one.offer("keep_the_interpreter", str(tmp_path / "started too"))
            until_exists(tmp_path / "started")
            until_exists(tmp_path / "started too")
            pids = [*one.pids(), one.executor.fork_server_pid]
            (tmp_path / "pids.new").write_text(" ".join(str(pid) for pid in pids))
            (tmp_path / "pids.new").rename(tmp_path / "pids")
            signal.pause()
        finally:
            os._exit(1)
    until_exists(tmp_path / "pids")
    pids = [int(pid) for pid in (tmp_path / "pids").read_text().split()]
    assert all(is_alive(pid) for pid in pids)
    os.kill(program, signal.SIGKILL)
    os.waitpid(program, 0)
    for pid in pids:
        until(lambda pid=pid: not is_alive(pid), f"process {pid} is still there")


def test_a_handler_that_turns_long_does_not_keep_short_ones_waiting(make_harness: Make, tmp_path: Path) -> None:
    """The long tasks block their workers until the test releases them, and are relabeled meanwhile."""
    one = make_harness(2)
    stuck = [one.offer("wait_for", str(tmp_path / "go"), str(tmp_path / f"started{n}")) for n in range(6)]
    until_exists(tmp_path / "started0")
    for _ in range(20):
        assert one.value("add", 1, 2) == 3
    one.until(lambda: any(label.handler == "wait_for" for label in one.labels), "no label was learnt")
    assert {label.lane for label in one.labels if label.handler == "wait_for"} == {Lane.CPU_LONG}
    (tmp_path / "go").touch()
    assert {one.outcome(seq).status for seq in stuck} == {Status.DONE}


def test_a_callback_that_raises_does_not_stop_the_executor(module: str) -> None:
    told = threading.Event()

    def raise_once(outcomes: object) -> None:
        if not told.is_set():
            told.set()
            raise RuntimeError("a careless callback")
        again.set()

    again = threading.Event()
    executor = Executor([module], workers=1, on_outcomes=raise_once)
    executor.start()
    try:
        for seq in range(2):
            executor.offer([Task(seq, seq, 1, "add", encode_arguments((1, 2), {}))])
            assert (told, again)[seq].wait(WAIT_S)
    finally:
        executor.stop(0.0)
