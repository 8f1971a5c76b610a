"""A worker runs a leased task only while that lease is held, and exits on its own before the lease expires.

The test plays the node: it writes the lease's deadline into the shared table and then stays silent, like a suspended
node.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.executor import Form
from quorate.executor.running.ipc.frames import encode_frame
from quorate.executor.running.ipc.slot_table import LEASE_MARGIN_S
from quorate.executor.running.worker_process.lease_watch import LEASE_CHECK_S, LEASE_EXPIRED_EXIT_CODE
from tests.integration.runners.runner_driver import Runner
from tests.timing import assert_fast_once
from tests.waiting import until_exists

pytestmark = [pytest.mark.timeout(60), pytest.mark.slow]

LEASE = 7
SOON_S = LEASE_MARGIN_S + 0.7
FAR_S = 600.0
FORMS_AND_PREFIXES = [(Form.PROCESS, ""), (Form.PROCESS, "async_"), (Form.THREADS, ""), (Form.LOOP, "async_")]

Start = Callable[..., Runner]


def begin(runner: Runner, name: str, folder: Path, *, lease: int, until_s: float) -> int:
    """Start a task with this lease that runs until the file "end" exists. The held lease expires in `until_s`."""
    runner.await_message("hello")
    (folder / "started").unlink(missing_ok=True)
    runner.table.set_lease(LEASE, time.monotonic() + until_s)
    number = runner.run(name, str(folder / "end"), str(folder / "started"), lease=lease)
    until_exists(folder / "started")
    return number


def live_until(runner: Runner, at_s: float) -> None:
    """Receive heartbeats until `at_s`."""
    while time.monotonic() < at_s:
        runner.await_message("beat", after=len(runner.messages))


@pytest.mark.parametrize(("form", "prefix"), FORMS_AND_PREFIXES)
def test_a_task_starts_only_under_a_held_and_unexpired_lease(
    start_runner: Start, tmp_path: Path, form: Form, prefix: str
) -> None:
    runner = start_runner(form)
    runner.await_message("hello")
    end, started = str(tmp_path / "end"), tmp_path / "started"
    (tmp_path / "end").touch()
    for lease, until_s in ((0, 0.0), (LEASE + 1, FAR_S), (LEASE, LEASE_MARGIN_S), (LEASE, 0.0)):
        runner.table.set_lease(lease, time.monotonic() + until_s)
        status, _, error, *_ = runner.outcome(runner.run(f"{prefix}wait_for", end, str(started), lease=LEASE))
        assert (status, error or None) == ("returned", None)  # an error would mean that the worker is broken
        assert not started.exists()
    assert runner.outcome(runner.run(f"{prefix}noop"))[0] == "done"
    runner.table.set_lease(LEASE, time.monotonic() + FAR_S)
    assert runner.outcome(runner.run(f"{prefix}wait_for", end, str(started), lease=LEASE))[0] == "done"


@pytest.mark.parametrize("form", [Form.PROCESS, Form.THREADS])
def test_the_lease_is_checked_after_the_import(start_runner: Start, tmp_path: Path, form: Form) -> None:
    (tmp_path / "slow_to_load.py").write_text(
        "import pathlib, time\n"
        f"pathlib.Path({str(tmp_path / 'loading')!r}).touch()\n"
        f"while not pathlib.Path({str(tmp_path / 'go on')!r}).exists(): time.sleep(0.002)\n"
        f"def act(): pathlib.Path({str(tmp_path / 'acted')!r}).touch()\n"
    )
    runner = start_runner(form, folder=tmp_path)
    runner.await_message("hello")
    runner.table.set_lease(LEASE, time.monotonic() + FAR_S)
    runner.data.sendall(encode_frame(["load", [["slow_to_load:act", "slow_to_load", None]]]))
    number = runner.run("slow_to_load:act", lease=LEASE)
    until_exists(tmp_path / "loading")
    runner.table.set_lease(LEASE + 1, time.monotonic() + FAR_S)
    (tmp_path / "go on").touch()
    assert runner.outcome(number)[0] == "returned"
    assert not (tmp_path / "acted").exists()


@pytest.mark.parametrize(("form", "prefix"), FORMS_AND_PREFIXES)
def test_a_worker_exits_before_the_lease_of_its_task_expires(
    start_runner: Start, tmp_path: Path, form: Form, prefix: str
) -> None:
    def lateness_s() -> float:
        runner = start_runner(form)
        number = begin(runner, f"{prefix}wait_for", tmp_path, lease=LEASE, until_s=FAR_S)
        expiry_s = time.monotonic() + SOON_S
        runner.table.set_lease(LEASE, expiry_s)
        assert runner.await_end() == LEASE_EXPIRED_EXIT_CODE
        assert runner.table.was_killed_for_lease
        assert [each for each, _ in runner.table.running()] == [number]
        assert number not in runner.ended
        return time.monotonic() - expiry_s

    assert_fast_once(lateness_s, below_s=0, tries=5)


@pytest.mark.parametrize(("form", "prefix"), FORMS_AND_PREFIXES)
def test_a_worker_exits_when_the_lease_is_replaced(
    start_runner: Start, tmp_path: Path, form: Form, prefix: str
) -> None:
    runner = start_runner(form)
    begin(runner, f"{prefix}wait_for", tmp_path, lease=LEASE, until_s=FAR_S)
    runner.table.set_lease(LEASE + 1, time.monotonic() + FAR_S)
    assert runner.await_end() == LEASE_EXPIRED_EXIT_CODE


def test_a_worker_exits_in_time_even_if_its_node_has_stopped_reading(start_runner: Start, tmp_path: Path) -> None:
    """The sockets are full, so any thread that writes to the node blocks."""

    def lateness_s() -> float:
        runner = start_runner(Form.THREADS, slots=8)
        begin(runner, "wait_for", tmp_path, lease=LEASE, until_s=FAR_S)
        runner.run_many("say_much", [((2_000,), {})] * 40)  # 16 KB of output each
        expiry_s = time.monotonic() + SOON_S + 2
        runner.table.set_lease(LEASE, expiry_s)
        assert runner.process.wait(20) == LEASE_EXPIRED_EXIT_CODE
        return time.monotonic() - expiry_s

    assert_fast_once(lateness_s, below_s=0, tries=5)


@pytest.mark.parametrize(("form", "prefix"), FORMS_AND_PREFIXES)
def test_a_task_without_a_lease_is_unaffected_by_earlier_leased_tasks(
    start_runner: Start, tmp_path: Path, form: Form, prefix: str
) -> None:
    runner = start_runner(form)
    runner.await_message("hello")
    runner.table.set_lease(LEASE, time.monotonic() + FAR_S)
    for name in (f"{prefix}noop", f"{prefix}add", f"{prefix}fail"):
        runner.outcome(runner.run(name, lease=LEASE))
    number = begin(runner, f"{prefix}wait_for", tmp_path, lease=0, until_s=LEASE_MARGIN_S)
    live_until(runner, time.monotonic() + LEASE_MARGIN_S)
    (tmp_path / "end").touch()
    assert runner.outcome(number)[0] == "done"


@pytest.mark.parametrize(("form", "prefix"), FORMS_AND_PREFIXES)
def test_a_task_keeps_running_while_its_lease_is_renewed(
    start_runner: Start, tmp_path: Path, form: Form, prefix: str
) -> None:
    for usable_s in (0.5, 2.0, 8.0):  # the task must start, and the test must renew the lease, within this time
        runner, started = start_runner(form), tmp_path / f"started within {usable_s}"
        runner.await_message("hello")
        renew_by_s = time.monotonic() + usable_s
        runner.table.set_lease(LEASE, renew_by_s + LEASE_MARGIN_S)
        number = runner.run(f"{prefix}wait_for", str(tmp_path / "end"), str(started), lease=LEASE)
        while not started.exists() and time.monotonic() < renew_by_s:
            time.sleep(0.002)
        runner.table.set_lease(LEASE, time.monotonic() + FAR_S)
        if time.monotonic() < renew_by_s:
            break
    live_until(runner, renew_by_s + 2 * LEASE_CHECK_S)  # without the renewal, it has exited by then
    (tmp_path / "end").touch()
    assert runner.outcome(number)[0] == "done"


@pytest.mark.parametrize(("form", "name"), [(Form.THREADS, "deaf"), (Form.LOOP, "async_deaf")])
def test_an_abandoned_task_that_outlives_its_lease_ends_the_worker(
    start_runner: Start, tmp_path: Path, form: Form, name: str
) -> None:
    runner = start_runner(form)
    runner.await_message("hello")
    runner.table.set_lease(LEASE, time.monotonic() + FAR_S)
    number = runner.run(name, str(tmp_path / "end"), lease=LEASE)
    assert runner.outcome(number)[0] == "timed_out"
    runner.table.set_lease(LEASE + 1, time.monotonic() + FAR_S)
    assert runner.await_end() == LEASE_EXPIRED_EXIT_CODE
    (tmp_path / "end").touch()  # lets its subprocess exit


@pytest.mark.parametrize(("form", "prefix"), FORMS_AND_PREFIXES)
def test_an_expired_task_does_not_start(start_runner: Start, form: Form, prefix: str) -> None:
    runner = start_runner(form)
    runner.await_message("hello")
    now_ms = int(time.time() * 1000)
    (late,) = runner.run_many(f"{prefix}noop", [((), {})], expires_ms=now_ms)
    (timely,) = runner.run_many(f"{prefix}noop", [((), {})], expires_ms=now_ms + 60_000)
    status, _, error, *_ = runner.outcome(late)
    assert (status, "had not begun when it expired" in error) == ("expired", True)
    assert runner.outcome(timely)[0] == "done"
