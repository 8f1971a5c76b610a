"""Batch handlers in a real executor."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from quorate import Executor, TaskFailed
from quorate.executor import Status, Task, decode_value, encode_arguments, fault_of
from quorate.executor.retries import is_shared
from tests.integration.dispatch import batch_handlers
from tests.integration.dispatch.batch_handlers import SIZE, calls_in
from tests.integration.standalone_executor.executor_harness import WAIT_S, ExecutorHarness
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

OTHERS = ["ok"] * (SIZE - 1)


@pytest.fixture(scope="module")
def harness() -> Iterator[ExecutorHarness]:
    one = ExecutorHarness([batch_handlers.__name__])
    yield one
    one.executor.stop(0.0)


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "calls"


def offer(harness: ExecutorHarness, log: Path, deeds: Sequence[str], handler: str = "batched") -> list[int]:
    return harness.offer_many(handler, [(str(log), deed) for deed in deeds])


def statuses(harness: ExecutorHarness, seqs: Sequence[int]) -> list[Status]:
    return [harness.outcome(seq).status for seq in seqs]


@pytest.mark.parametrize("handler", ["batched", "batched_async"])
def test_each_task_of_a_call_has_its_own_result_or_exception(harness: ExecutorHarness, log: Path, handler: str) -> None:
    deeds = ["print", "reject", *OTHERS[1:]]
    first, rejected, *others = map(
        harness.outcome, harness.offer_many(handler, [(str(log), one) for one in deeds], unit="C")
    )
    assert calls_in(log) == [[outcome.key for outcome in (first, rejected, *others)]]
    assert (rejected.status, rejected.error) == (Status.FAILED, "TypeError: rejected")
    assert fault_of(rejected).classes[0] == "builtins.TypeError"
    assert [decode_value(one.result) for one in others] == [[one.key, "ok", {"unit": "C"}] for one in others]
    assert [one.output for one in (first, rejected, others[0])] == ["said aloud\n", "said aloud\n", None]


def test_a_partial_batch_starts_after_its_wait_and_none_means_success(harness: ExecutorHarness, log: Path) -> None:
    outcomes = [harness.outcome(seq) for seq in offer(harness, log, ["ok", "ok"], "batched_soon")]
    assert [(outcome.status, outcome.result) for outcome in outcomes] == [(Status.DONE, None)] * 2
    assert len(calls_in(log)) == 1


@pytest.mark.parametrize(
    ("handler", "deed", "status", "text"),
    [
        ("batched", "raise", Status.FAILED, "ValueError: poison"),
        ("batched", "omit", Status.FAILED, f"returned {SIZE - 1} results for {SIZE} calls"),
        ("batched", "crash", Status.DIED, "exit code 7"),
        ("batched_limited", "hang", Status.TIMED_OUT, "timeout_s of 1.0"),
        ("batched_async_limited", "hang", Status.TIMED_OUT, "timeout_s of 0.2"),
        ("batched_limited", "deaf", Status.TIMED_OUT, "its process was killed"),
    ],
)
@pytest.mark.usefixtures("wait_for_exit_codes")
def test_the_failure_of_a_call_is_shared(
    harness: ExecutorHarness, log: Path, handler: str, deed: str, status: Status, text: str
) -> None:
    for outcome in map(harness.outcome, offer(harness, log, [*OTHERS, deed], handler)):
        assert outcome.status is status
        assert outcome.error.startswith(f"a batch of {SIZE} tasks failed")
        assert text in outcome.error
        assert is_shared(fault_of(outcome))


def test_the_outcomes_of_a_call_can_exceed_one_frame(harness: ExecutorHarness) -> None:
    assert statuses(harness, harness.offer_many("batched_growing", [()] * 50)) == [Status.FAILED] * 50


def test_tasks_that_must_not_start_are_left_out_and_do_not_share_a_crash(harness: ExecutorHarness, log: Path) -> None:
    harness.executor.hold(7, time.monotonic() + 600)
    task = Task(0, 0, 1, "batched", encode_arguments((str(log), "crash"), {}), lease=7)
    special = [task._replace(expires_ms=1), task._replace(lease=8), task._replace(arguments=b"\xc1")]
    tasks = [one._replace(seq=seq, key=seq) for seq, one in enumerate([*special, *[task] * (SIZE - 3)], 10_000)]
    harness.executor.offer(tasks)
    assert statuses(harness, [one.seq for one in tasks]) == [
        *(Status.EXPIRED, Status.RETURNED, Status.FAILED),
        *[Status.DIED] * (SIZE - 3),
    ]
    assert calls_in(log) == [[one.key for one in tasks[3:]]]


def test_a_call_does_not_outlive_the_lease_of_any_task(harness: ExecutorHarness, log: Path) -> None:
    harness.executor.hold(9, time.monotonic() + 600)
    seqs = [*offer(harness, log, OTHERS), harness.offer("batched", str(log), "hang", lease=9)]
    until(lambda: calls_in(log), "the call did not start")
    harness.executor.hold(9, time.monotonic())
    assert statuses(harness, seqs) == [Status.LOST] * SIZE


def test_a_cancelled_task_leaves_a_waiting_batch(harness: ExecutorHarness, log: Path) -> None:
    [cancelled] = offer(harness, log, ["raise"])
    assert harness.executor.cancel(cancelled)
    assert statuses(harness, [cancelled, *offer(harness, log, ["ok"] * SIZE)]) == [
        Status.CANCELLED,
        *[Status.DONE] * SIZE,
    ]


def test_cancelling_one_running_task_does_not_interrupt_the_others(harness: ExecutorHarness, log: Path) -> None:
    seqs = offer(harness, log, ["watch", *OTHERS])
    until(lambda: calls_in(log), "the call did not start")
    assert harness.executor.place(seqs[-1], "batched").running_s is not None
    assert harness.executor.cancel(seqs[0])
    assert statuses(harness, seqs) == [Status.CANCELLED, *[Status.DONE] * len(OTHERS)]


def test_a_call_is_interrupted_once_all_its_tasks_are_cancelled(harness: ExecutorHarness, log: Path) -> None:
    seqs = offer(harness, log, ["hang"] * SIZE)
    until(lambda: calls_in(log), "the call did not start")
    for seq in seqs:
        assert harness.executor.cancel(seq)
    assert statuses(harness, seqs) == [Status.CANCELLED] * SIZE


def test_killing_one_task_costs_the_others_no_attempt(harness: ExecutorHarness, log: Path) -> None:
    seqs = offer(harness, log, [*OTHERS, "hang"])
    until(lambda: calls_in(log), "the call did not start")
    harness.executor.return_or_interrupt(seqs[-1:], kill_after_s=0.0)
    assert statuses(harness, seqs) == [*[Status.LOST] * len(OTHERS), Status.CANCELLED]


@pytest.mark.parametrize("deed", ["raise", "crash"])
def test_only_the_future_of_the_bad_task_fails(log: Path, deed: str) -> None:
    with Executor(workers=1) as executor:
        bad, *others = [executor.submit(batch_handlers.batched, str(log), one) for one in (deed, *OTHERS)]
        assert isinstance(bad.exception(WAIT_S), TaskFailed)
        assert [future.result(WAIT_S)[1] for future in others] == OTHERS
    assert [len(keys) for keys in calls_in(log) if 1 in keys] == [SIZE, 3, 1]


def test_submitted_at_most_once_tasks_are_not_repeated(harness: ExecutorHarness, log: Path) -> None:
    futures = [
        harness.executor.submit(batch_handlers.batched_at_most_once, str(log), one) for one in ("raise", *OTHERS)
    ]
    assert all(isinstance(future.exception(WAIT_S), TaskFailed) for future in futures)
    assert len(calls_in(log)) == 1


def test_the_example_stores_all_valid_readings() -> None:
    example = Path(__file__).parents[3] / "examples" / "batch_inserts.py"
    ran = subprocess.run([sys.executable, example], capture_output=True, text=True, timeout=100, check=False)
    assert ran.stdout.splitlines() == [
        "rejected: ValueError: sensor 'cellar' reported -300.0 degrees",
        "stored 2000 readings",
    ], ran.stderr
