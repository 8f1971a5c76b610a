"""The executor with real runners: values, errors, time-outs, stop, and modules that cannot be loaded."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.executor import (
    Executor,
    ExecutorError,
    ExecutorStopped,
    HandlerLoadError,
    Lane,
    Limits,
    Outcome,
    Status,
    Task,
    encode_arguments,
)
from quorate.executor.engine import owner_thread
from quorate.executor.values.encoding.payload import lost_value
from tests.integration.standalone_executor.executor_harness import WAIT_S, ExecutorHarness
from tests.waiting import until_exists

Make = Callable[..., ExecutorHarness]
ADD_PAUSED = Limits(paused_handlers=frozenset({"add"}))


def test_executor_reports_results_errors_and_invalid_calls(make_harness: Make) -> None:
    one = make_harness()
    assert one.executor.handlers["later"].is_async
    assert one.value("add", 2, b=3) == 5
    assert one.value("nothing") is None
    assert one.value("later", "x") == "x"
    assert one.value("about")[1:] == [1, "about", ""]
    failed = one.run("fail")
    assert (failed.status, failed.error) == (Status.FAILED, "ValueError: broken on purpose")
    assert "in fail" in (failed.traceback or "")
    assert one.run("leave").error == "SystemExit: 3"
    assert "add(a, b): missing a required argument: 'b'" in (one.run("add", 1).error or "")
    unsendable = one.run("unsendable")
    assert unsendable.status is Status.DONE  # it has had its effect
    assert "a builtins.object cannot be sent" in (lost_value(unsendable.result or b"") or "")
    assert one.run("nobody").status is Status.UNKNOWN_HANDLER
    assert one.executor.statistics().died == 0


def test_an_unstarted_executor_can_be_queried_and_tuned_but_refuses_tasks(module: str) -> None:
    executor = Executor([module])
    executor.tune(ADD_PAUSED)
    assert executor.limits == ADD_PAUSED
    assert executor.statistics().runners == ()
    assert executor.labels() == []
    assert executor.rooms() == dict.fromkeys(Lane, 0)
    with pytest.raises(ExecutorStopped, match="the executor is not running"):
        executor.offer([])
    executor.stop()
    with pytest.raises(ExecutorError, match="create a new one"):
        executor.start()


@pytest.mark.parametrize("name", ["soft", "soft_async"])
def test_soft_time_out_keeps_the_worker(make_harness: Make, name: str) -> None:
    one = make_harness()
    one.value("later", 1)  # so that the event loop's process is there
    before = one.pids()
    assert one.run(name).status is Status.TIMED_OUT
    assert one.value("add", 1, 1) == 2
    assert before <= one.pids()


@pytest.mark.parametrize("name", ["hard", "hard_in_c"])
def test_hard_time_out_kills_the_worker_and_nothing_else(make_harness: Make, name: str) -> None:
    one = make_harness()
    one.await_pids()
    before = one.pids()
    outcome = one.run(name)
    assert (outcome.status, "killed" in (outcome.error or "")) == (Status.TIMED_OUT, True)
    assert one.value("add", 1, 1) == 2
    assert len(before - one.pids()) == 1


def test_many_brief_tasks_end_once_each(make_harness: Make) -> None:
    one = make_harness(2)
    seqs = one.offer_many("add", [(number, 1) for number in range(2000)])
    assert [one.outcome(seq).status for seq in seqs] == [Status.DONE] * 2000


def test_queued_and_running_tasks_can_be_cancelled(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness(2, limits=ADD_PAUSED)
    two = [one.offer("wait_for", str(tmp_path / "never"), str(tmp_path / f"started{n}")) for n in range(2)]
    for n in range(2):
        until_exists(tmp_path / f"started{n}")
    waiting = one.offer("add", 1, 2)
    # When
    assert one.executor.cancel(waiting)
    assert one.executor.cancel(two[0])
    # Then
    assert one.outcome(waiting).status is Status.CANCELLED
    assert one.outcome(two[0]).status is Status.CANCELLED
    assert not one.executor.cancel(two[0])
    assert two[1] not in one.outcomes
    one.executor.tune(Limits())
    assert one.value("add", 1, 1) == 2


@pytest.mark.parametrize("name", ["wait_in_thread", "wait_in_loop"])
def test_threads_and_coroutines_are_cancelled_one_by_one(make_harness: Make, tmp_path: Path, name: str) -> None:
    one = make_harness()
    two = [one.offer(name, str(tmp_path / "go"), str(tmp_path / f"started{n}")) for n in range(2)]
    for n in range(2):
        until_exists(tmp_path / f"started{n}")
    one.await_pids()
    before = one.pids()
    assert one.executor.cancel(two[0])
    assert one.outcome(two[0]).status is Status.CANCELLED
    (tmp_path / "go").touch()
    assert one.outcome(two[1]).status is Status.DONE
    assert one.pids() == before


def test_a_task_that_ignores_cancellation_is_killed_on_request(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness()
    seq = one.offer("deaf", str(tmp_path / "started"), str(tmp_path / "never"))
    until_exists(tmp_path / "started")
    assert one.executor.cancel(seq, kill_after_s=0.1)
    outcome = one.outcome(seq)
    assert (outcome.status, "cancellation" in (outcome.error or "")) == (Status.CANCELLED, True)


def test_stop_returns_unstarted_tasks(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness(2, limits=ADD_PAUSED)
    running = [one.offer("wait_for", str(tmp_path / "go"), str(tmp_path / f"started{n}")) for n in range(2)]
    for n in range(2):
        until_exists(tmp_path / f"started{n}")
    waiting = one.offer("add", 1, 2)
    stopper = threading.Thread(target=one.executor.stop, args=(20.0,))
    stopper.start()
    assert one.outcome(waiting).status is Status.RETURNED
    (tmp_path / "go").touch()
    stopper.join(20)
    assert [one.outcome(seq).status for seq in running] == [Status.DONE] * 2
    with pytest.raises(ExecutorStopped):
        one.offer("add", 1, 2)
    one.executor.stop()
    assert one.executor.statistics().done == 2
    assert one.executor.statistics().runners == ()
    assert one.executor.room(Lane.CPU_SHORT) == 0
    assert not one.executor.cancel(waiting)
    assert one.executor.reasons() is not None


def test_stop_waits_for_the_stop_hooks_of_idle_workers_but_not_for_tasks_beyond_the_grace(
    make_harness: Make, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAREWELL", str(tmp_path))
    idle, busy = make_harness(), make_harness()
    idle.value("add", 1, 1)
    idle.await_pids()
    pids = {runner.pid for runner in idle.executor.statistics().runners if runner.state == "ready"}
    running = busy.offer("deaf", str(tmp_path / "started"), str(tmp_path / "never"))
    until_exists(tmp_path / "started")
    # When
    monkeypatch.setattr(owner_thread, "HOOKS_S", 3600.0)  # waiting for the busy worker would time the test out
    idle.executor.stop(0.0)
    busy.executor.stop(0.0)
    # Then
    assert busy.outcomes[running].status is Status.LOST
    assert {int(path.name.split()[1]) for path in tmp_path.glob("farewell *")} >= pids


def test_stop_under_load_gives_each_task_one_outcome(make_harness: Make) -> None:
    one = make_harness(2)
    one.value("add", 1, 1)
    offered = one.offer_many("add", [(number, 1) for number in range(3000)])
    one.executor.stop(WAIT_S)
    assert {one.outcomes[seq].status for seq in offered} <= {Status.DONE, Status.RETURNED}


def test_progress_and_output_come_with_the_task(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness()
    seq = one.offer("tell", path=str(tmp_path / "go"))
    one.until(lambda: bool(one.progress), "no progress")
    assert (one.progress[0].seq, one.progress[0].done, one.progress[0].total) == (seq, 1, 3)
    assert one.progress[0].note == "one of three"
    (tmp_path / "go").touch()
    assert one.outcome(seq).status is Status.DONE
    output = one.run("speak").output or ""
    assert "said aloud" in output
    assert "ERROR shop: logged" in output


def test_limits_can_be_changed_at_runtime(make_harness: Make, tmp_path: Path) -> None:
    one = make_harness(limits=ADD_PAUSED)
    paused = one.offer("add", 1, 2)
    assert one.value("about")
    assert paused not in one.outcomes
    one.executor.return_queued(handlers=["add"])
    assert one.outcome(paused).status is Status.RETURNED
    again = one.offer("add", 1, 2)
    one.executor.tune(Limits())
    assert one.outcome(again).status is Status.DONE
    assert one.executor.limits == Limits()


def test_a_paused_lane_has_no_capacity(make_harness: Make) -> None:
    one = make_harness(limits=Limits(paused_lanes=frozenset({Lane.CPU_SHORT})))
    assert one.executor.statistics().lanes[Lane.CPU_SHORT].room == 0
    assert one.executor.room(Lane.CPU_SHORT) == 0
    assert one.executor.room(Lane.CPU_LONG) > 0


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("import no_such_module_here", "ModuleNotFoundError"),
        ("import os; os._exit(7)", "exit code 7"),
        ("x = 1", "no handler is declared"),
        (
            "from quorate.executor import handler\n@handler(check='bad_handlers:was_payed')\ndef pay(): ...",
            "the check of handler 'pay': .*no attribute 'was_payed'",
        ),
    ],
)
def test_a_module_that_cannot_be_loaded_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, reason: str
) -> None:
    (tmp_path / "bad_handlers.py").write_text(text)
    monkeypatch.syspath_prepend(str(tmp_path))
    executor = Executor(["bad_handlers"], on_outcomes=print)
    with pytest.raises(HandlerLoadError, match=reason):
        executor.start()
    executor.stop()


def test_a_check_can_be_in_a_module_that_imports_the_handlers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = "from quorate.executor import handler\n@handler(check='shop_checks:was_paid')\ndef pay(): ..."
    (tmp_path / "shop_handlers.py").write_text(text)
    (tmp_path / "shop_checks.py").write_text(
        "from quorate.executor import handler\nfrom shop_handlers import pay\ndef was_paid(): return None\n@handler\ndef late(): ..."
    )
    monkeypatch.syspath_prepend(str(tmp_path))
    with Executor(["shop_handlers"], on_outcomes=print) as executor:
        executor.start()
        assert set(executor.handlers) == {"pay", "late"}


def test_an_offer_over_the_task_limit_is_refused_entirely(make_harness: Make) -> None:
    one = make_harness()
    tasks = [Task(seq, seq, 1, "nothing", encode_arguments((), {})) for seq in range(20_001)]
    with pytest.raises(Exception, match="the limit is 20000"):
        one.executor.offer(tasks)
    assert one.executor.statistics().lanes[Lane.CPU_SHORT].queued == 0


def test_on_done_receives_tasks_that_returned_none(module: str) -> None:
    outcomes: queue.SimpleQueue[Outcome] = queue.SimpleQueue()
    done: queue.SimpleQueue[int] = queue.SimpleQueue()

    def ended(some: list[Outcome]) -> None:
        for outcome in some:
            outcomes.put(outcome)

    def returned_none(seqs: list[int]) -> None:
        for seq in seqs:
            done.put(seq)

    # Given an executor with an `on_done` callback
    with Executor([module], workers=1, on_outcomes=ended, on_done=returned_none) as executor:
        executor.start()

        # When some tasks return None, one returns a value, and a submitted function returns None
        executor.offer([Task(seq, seq, 1, "nothing", encode_arguments((), {})) for seq in range(3)])
        executor.offer([Task(3, 3, 1, "add", encode_arguments((1, 2), {}))])
        assert executor.submit(time.sleep, 0.001).result(WAIT_S) is None

        # Then only the first ones are reported through `on_done`
        assert sorted(done.get(timeout=WAIT_S) for _ in range(3)) == [0, 1, 2]
        outcome = outcomes.get(timeout=WAIT_S)
        assert (outcome.seq, outcome.status) == (3, Status.DONE)
    assert done.empty()
    assert outcomes.empty()


def test_an_unencodable_key_fails_only_its_own_task(make_harness: Make) -> None:
    one = make_harness()
    nothing = encode_arguments((), {})
    one.executor.offer([Task(seq, 2**64 if seq == 1001 else seq, 1, "nothing", nothing) for seq in range(1000, 1003)])
    assert [one.outcome(seq).status for seq in range(1000, 1003)] == [Status.DONE, Status.FAILED, Status.DONE]
