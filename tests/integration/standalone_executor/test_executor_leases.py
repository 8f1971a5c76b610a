"""A leased task never runs without its lease, and the executor reports its outcome only once it has really stopped."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest

from quorate.executor import Form, Limits, Status
from quorate.executor.running.ipc.slot_table import LEASE_MARGIN_S
from tests.integration.standalone_executor.executor_harness import ExecutorHarness, is_alive, kill
from tests.timing import assert_fast_once
from tests.waiting import until, until_exists

pytestmark = [pytest.mark.timeout(60), pytest.mark.slow]

LEASE = 7
SOON_S = LEASE_MARGIN_S + 0.7
FAR_S = 600.0
WAITS = ["wait_for", "wait_in_thread", "wait_in_loop"]

Make = Callable[..., ExecutorHarness]


def hold(one: ExecutorHarness, lease: int = LEASE, for_s: float = FAR_S) -> float:
    """Hold the lease for `for_s` seconds, and return its deadline."""
    until_s = time.monotonic() + for_s
    one.executor.hold(lease, until_s)
    return until_s


def begin(one: ExecutorHarness, handler: str, folder: Path, name: str, *, lease: int) -> int:
    """Start a task that runs until the file "go" exists, and return its sequence number."""
    seq = one.offer(handler, str(folder / "go"), str(folder / name), lease=lease)
    until_exists(folder / name)
    return seq


def assert_lost_in_time(one: ExecutorHarness, started: Path, handler: str, *arguments: str) -> None:
    """Start a task that creates the file `started`, and let its lease run out."""

    def lateness_s() -> float:
        started.unlink(missing_ok=True)
        hold(one)  # starting a worker can take longer than the short lease
        seq = one.offer(handler, *arguments, str(started), lease=LEASE)
        until_exists(started)
        until_s = hold(one, for_s=SOON_S)
        assert one.outcome(seq).status is Status.LOST
        return time.monotonic() - until_s

    assert_fast_once(lateness_s, below_s=0, tries=5)


@pytest.mark.parametrize("handler", ["add", "later"])
def test_a_task_whose_lease_is_not_held_is_returned(make_harness: Make, handler: str) -> None:
    one = make_harness()
    arguments = (1, 2) if handler == "add" else (3,)
    assert one.run(handler, *arguments, lease=LEASE).status is Status.RETURNED
    hold(one, for_s=LEASE_MARGIN_S)
    assert one.run(handler, *arguments, lease=LEASE).status is Status.RETURNED
    hold(one)
    assert one.value(handler, *arguments, lease=LEASE) == 3
    returned = one.run(handler, *arguments, lease=LEASE + 1)
    assert (returned.status, returned.error) == (Status.RETURNED, None)
    assert one.value(handler, *arguments) == 3


def test_a_task_that_is_handed_back_has_the_reason(make_harness: Make) -> None:
    returned = make_harness().run("hand_back", "the token was refused")
    assert (returned.status, returned.error) == (Status.RETURNED, "the token was refused")


def test_replacement_workers_know_the_lease(make_harness: Make) -> None:
    one = make_harness()
    hold(one)
    before = one.pids()
    for pid in before:
        kill(pid)
    for _ in range(3):
        assert one.value("pid", lease=LEASE) not in before


@pytest.mark.parametrize("handler", WAITS)
def test_a_running_task_is_lost_without_charge_before_its_lease_expires(
    make_harness: Make, tmp_path: Path, handler: str
) -> None:
    one = make_harness(3)
    other = "wait_in_thread" if handler == "wait_for" else "wait_for"
    free = begin(one, other, tmp_path, "free", lease=0)
    # Then
    assert_lost_in_time(one, tmp_path / "leased", handler, str(tmp_path / "go"))
    time.sleep(LEASE_MARGIN_S)  # until the lease has expired
    assert free not in one.outcomes
    (tmp_path / "go").touch()
    assert one.outcome(free).status is Status.DONE
    assert one.executor.statistics().died == 0
    # And tasks run again once the lease is renewed
    hold(one)
    assert one.outcome(begin(one, handler, tmp_path, "again", lease=LEASE)).status is Status.DONE


def test_a_handler_that_holds_the_gil_is_killed_before_its_lease_expires(make_harness: Make, tmp_path: Path) -> None:
    assert_lost_in_time(make_harness(), tmp_path / "started", "keep_the_interpreter")


def test_a_new_lease_returns_queued_tasks_and_ends_running_tasks_of_the_old_one(
    make_harness: Make, tmp_path: Path
) -> None:
    one = make_harness()
    hold(one)
    running = begin(one, "wait_for", tmp_path, "started", lease=LEASE)
    waiting = one.offer_many(
        "wait_for", [(str(tmp_path / "go"), str(tmp_path / f"never {n}")) for n in range(40)], lease=LEASE
    )
    hold(one, LEASE + 1)
    assert one.outcome(running).status is Status.LOST
    statuses = [one.outcome(seq).status for seq in waiting]
    assert statuses.count(Status.RETURNED) >= 36  # a few may have started in the slots for unlabeled handlers
    assert set(statuses) <= {Status.RETURNED, Status.LOST}


def test_a_new_lease_immediately_returns_paused_tasks_of_the_old_one(make_harness: Make) -> None:
    one = make_harness(limits=Limits(paused_handlers=frozenset({"add"})))
    hold(one)
    old = one.offer("add", 1, 2, lease=LEASE)
    new = one.offer("add", 1, 2, lease=LEASE + 1)
    free = one.offer("add", 1, 2)
    hold(one, LEASE + 1)
    assert one.outcome(old).status is Status.RETURNED
    one.executor.tune(Limits())
    assert [one.outcome(seq).status for seq in (new, free)] == [Status.DONE] * 2


def test_return_or_interrupt_returns_queued_tasks_and_cancels_running_ones(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness()
    running = begin(one, "wait_for", tmp_path, "started", lease=0)
    one.executor.tune(Limits(paused_handlers=frozenset({"wait_for"})))  # keeps the next tasks queued
    waiting = one.offer_many("wait_for", [(str(tmp_path / "go"), str(tmp_path / f"n{n}")) for n in range(40)])
    one.executor.return_or_interrupt([running, *waiting, 999_999], kill_after_s=5.0)
    assert one.outcome(running).status is Status.CANCELLED
    assert [one.outcome(seq).status for seq in waiting] == [Status.RETURNED] * 40
    assert not any((tmp_path / f"n{n}").exists() for n in range(40))


@pytest.mark.parametrize("handler", ["add", "nothing"])
def test_return_or_interrupt_recalls_tasks_from_a_batch(make_harness: Make, tmp_path: Path, handler: str) -> None:
    one = make_harness()
    calls = [(1, 2)] * 2_000 if handler == "add" else [()] * 2_000
    for seq in one.offer_many(handler, calls):
        one.outcome(seq)
    runners = [psutil.Process(pid) for pid in one.pids()]
    for runner in runners:
        runner.suspend()  # otherwise the workers could finish every task before the recall
    try:
        seqs = one.offer_many(handler, calls)
        one.executor.return_or_interrupt(seqs, kill_after_s=5.0)
    finally:
        for runner in runners:
            runner.resume()
    statuses = [one.outcome(seq).status for seq in seqs]
    assert set(statuses) <= {Status.DONE, Status.RETURNED, Status.CANCELLED}
    assert Status.RETURNED in statuses


def test_return_or_interrupt_kills_a_task_that_ignores_cancellation(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness()
    seq = one.offer("deaf", str(tmp_path / "started"), str(tmp_path / "never"))
    until_exists(tmp_path / "started")
    one.executor.return_or_interrupt([seq], kill_after_s=0.1)
    assert one.outcome(seq).status is Status.CANCELLED


def form_of(handler: str) -> Form:
    return Form.LOOP if handler == "deaf_coroutine" else Form.THREADS


def runner_of(one: ExecutorHarness, form: Form) -> int:
    one.await_pids()
    (pid,) = [each.pid for each in one.executor.statistics().runners if each.form is form]
    return pid


@pytest.mark.parametrize("handler", ["deaf_thread", "deaf_coroutine"])
def test_an_abandoned_leased_task_is_reported_only_when_its_worker_is_gone(
    make_harness: Make, tmp_path: Path, handler: str
) -> None:
    one = make_harness()
    hold(one)
    neighbour = "wait_in_thread" if form_of(handler) is Form.THREADS else "wait_in_loop"
    free = begin(one, neighbour, tmp_path, "free", lease=0)
    pid = runner_of(one, form_of(handler))
    seq = one.offer(handler, str(tmp_path / "never"), lease=LEASE)
    until(
        lambda: any(each.pid == pid and each.state == "draining" for each in one.executor.statistics().runners),
        "its process stays",
    )
    assert seq not in one.outcomes
    # Then the leased task is reported once its worker has exited
    (tmp_path / "go").touch()
    assert one.outcome(free).status is Status.DONE
    assert one.outcome(seq).status is Status.TIMED_OUT
    assert not is_alive(pid)


@pytest.mark.parametrize("handler", ["deaf_thread", "deaf_coroutine"])
def test_an_abandoned_leased_task_is_reported_when_it_finally_stops(
    make_harness: Make, tmp_path: Path, handler: str
) -> None:
    one = make_harness()
    hold(one)
    neighbour = "wait_in_thread" if form_of(handler) is Form.THREADS else "wait_in_loop"
    free = begin(one, neighbour, tmp_path, "free", lease=0)
    pid = runner_of(one, form_of(handler))
    seq = one.offer(handler, str(tmp_path / "stop"), lease=LEASE)
    until(
        lambda: any(each.pid == pid and each.state == "draining" for each in one.executor.statistics().runners),
        "it was not given up",
    )
    assert seq not in one.outcomes
    (tmp_path / "stop").touch()
    assert one.outcome(seq).status is Status.TIMED_OUT
    assert free not in one.outcomes
    (tmp_path / "go").touch()
    assert one.outcome(free).status is Status.DONE


def test_stop_reports_withheld_outcomes(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness()
    hold(one)
    begin(one, "wait_in_thread", tmp_path, "free", lease=0)
    seq = one.offer("deaf_thread", str(tmp_path / "never"), lease=LEASE)
    until(lambda: any(each.state == "draining" for each in one.executor.statistics().runners), "it was not given up")
    one.executor.stop(0.0)
    assert one.outcomes[seq].status is Status.TIMED_OUT
