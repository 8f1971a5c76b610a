"""A task is its process tree: its programs are measured with it, and end when it is interrupted."""

from __future__ import annotations

import psutil
import pytest

from quorate.executor import Bottleneck, Executor, Status
from quorate.executor.running.system.gauges import cores
from tests.integration.standalone_executor.executor_harness import ExecutorHarness, is_alive, kill
from tests.waiting import until, until_exists

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]


HANDLERS = ["tests.integration.standalone_executor.program_handlers"]
DOOMED = """
import os, threading, quorate

@quorate.on_worker_start
def crash_soon():
    threading.Timer(1.0, os._exit, [3]).start()

@quorate.handler
def never():
    pass
"""


@pytest.fixture
def harness():
    harness = ExecutorHarness(HANDLERS)
    yield harness
    harness.executor.stop(0.0)


def started(harness, handler, path):
    """Start a task, and return its sequence number and the process ID of its program's child."""
    seq = harness.offer(handler, str(path))
    until_exists(path)
    return seq, int(path.read_text())


@pytest.mark.parametrize("handler", ["popen", "run", "in_thread", "in_loop"])
def test_a_cancellation_kills_the_programs_of_its_task(harness, tmp_path, handler):
    seq, pid = started(harness, handler, tmp_path / "pid")
    harness.executor.cancel(seq)
    assert harness.outcome(seq).status is Status.CANCELLED
    until(lambda: not is_alive(pid), "the program was left running")


def test_a_timeout_kills_the_programs_even_if_the_handler_raises_another_error(harness, tmp_path):
    seq, pid = started(harness, "translating", tmp_path / "pid")
    assert harness.outcome(seq).status is Status.FAILED
    until(lambda: not is_alive(pid), "the program was left running")


def test_the_programs_of_other_tasks_start_hooks_and_new_sessions_survive(harness, tmp_path):
    _, neighbor = started(harness, "in_loop", tmp_path / "neighbor")
    (first, victim), (second, detached) = (started(harness, name, tmp_path / name) for name in ("in_loop", "detached"))
    try:
        assert all(map(harness.executor.cancel, (first, second)))
        assert {harness.outcome(seq).status for seq in (first, second)} == {Status.CANCELLED}
        until(lambda: not is_alive(victim), "the program was left running")
        assert harness.value("is_server_running")
        assert is_alive(neighbor)
        assert is_alive(detached)
    finally:
        kill(detached)


def test_the_cpu_time_of_a_program_counts_for_its_task(harness):
    assert harness.run("computing").cpu_s >= 0.19


def adaptive_limit(harness, handler):
    until(lambda: handler in harness.executor.statistics().adaptive_limits, "the handler was not limited")
    return harness.executor.statistics().adaptive_limits[handler]


def test_a_handler_is_limited_to_the_programs_that_fit_into_the_memory():
    own_mb = psutil.Process().memory_info().rss >> 20  # pytest is the executor's process here
    harness = ExecutorHarness(HANDLERS, memory_mb=int((own_mb + 1_200) / 0.75))
    try:
        harness.offer_many("hungry", [(300,)] * 6)
        # While the programs are still filling their memory, the cores can be the lower limit.
        until(lambda: adaptive_limit(harness, "hungry").bottleneck is Bottleneck.MEMORY, "memory is no limit")
        until(lambda: adaptive_limit(harness, "hungry").tasks <= 3, "the limit is too high")
        until(
            lambda: "declare `concurrency`" in harness.executor.statistics().adjustments.get("hungry", ""),
            "the limit is not reported",
        )
    finally:
        harness.executor.stop(0.0)


def test_an_async_handler_is_limited_to_the_programs_that_the_cores_can_run(harness):
    harness.offer_many("spinning_in_loop", [()] * cores())
    assert adaptive_limit(harness, "spinning_in_loop").bottleneck is Bottleneck.CPU


def test_workers_that_crash_just_after_they_are_ready_are_reported(tmp_path, monkeypatch):
    (tmp_path / "doomed.py").write_text(DOOMED)
    monkeypatch.syspath_prepend(tmp_path)
    with Executor(["doomed"], workers=1) as executor:
        executor.start()
        until(lambda: "keep ending before their first task" in executor.sources()[0].why, "nothing was reported")


def test_tasks_that_only_wait_fill_the_thread_pool_before_any_has_finished(harness):
    harness.offer_many("waiting", [()] * 300)
    until(lambda: len(harness.executor.longest(300)) >= 250, "too few tasks are running")


@pytest.mark.parametrize(("workers", "given", "expected"), [(1, "", cores()), (cores(), "", 1), (1, "7", 7)])
def test_numerical_libraries_get_a_workers_share_of_the_cores(monkeypatch, workers, given, expected):
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    if given:
        monkeypatch.setenv("OMP_NUM_THREADS", given)
    harness = ExecutorHarness(HANDLERS, workers)
    try:
        assert harness.value("blas_threads") == str(expected)
    finally:
        harness.executor.stop(0.0)


def test_a_handler_may_reconfigure_stdout(harness):
    assert harness.run("reconfiguring").output == "done\n"


@pytest.mark.parametrize("handler", ["printing", "printing_in_loop"])
def test_the_output_of_a_running_task_is_reported(harness, handler):
    harness.offer(handler)
    harness.until(lambda: bool(harness.log), "no output came")
    assert harness.log[0].rows[0].data.startswith(b"step one")
