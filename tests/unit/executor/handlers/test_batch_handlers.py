"""The declaration of batch handlers, the retry rule for a failed batch, and batches in `quorate.testing`."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate import Batch, Call, Handler, HandlerError, Retry, TaskState, handler, testing
from quorate.executor import Again, Fault, GiveUp, Outcome, Status, decide, fault_of
from quorate.executor.retries import REPEATED, REPEATS_MAX, SHARED, SHARED_MAX, as_shared, class_names
from tests.integration.dispatch import batch_handlers
from tests.integration.dispatch.batch_handlers import SIZE, calls_in

OTHERS = ["ok"] * (SIZE - 1)


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "calls"


def run_all(name: str, log: Path, deeds: list[str]) -> list[TaskState]:
    with testing.MemoryClient() as client:
        tasks = client.submit_many(name, [(str(log), deed) for deed in deeds])
        client.run_all()
        return [task.status().state for task in tasks]


@pytest.mark.parametrize(
    "options", [{"size": 0}, {"size": 1001}, {"size": 2.0}, {"wait_s": -1}, {"wait_s": float("nan")}, {"wait_s": "1"}]
)
def test_an_invalid_size_or_wait_is_refused(options: dict[str, Any]) -> None:
    with pytest.raises(HandlerError, match=f"batch: {next(iter(options))} is"):
        Batch(**options)


@pytest.mark.parametrize(
    ("function", "options", "text"),
    [
        (lambda calls: None, {"batch": 500}, "expected a Batch"),
        (lambda calls: None, {"batch": Batch(), "threads": True}, "threads=True"),
        (lambda calls, context: None, {"batch": Batch()}, "use call.context"),
        (lambda name, age: None, {"batch": Batch()}, "receives one argument"),
    ],
)
def test_an_invalid_declaration_is_refused(function: Callable[..., None], options: dict[str, Any], text: str) -> None:
    with pytest.raises(HandlerError, match=text):
        handler(name="refused_batch", **options)(function)


def test_the_option_reaches_the_node() -> None:
    declared = Handler(name="a", batch=Batch(size=7, wait_s=1))
    assert Handler.from_fields(declared.to_fields()) == declared


@pytest.mark.parametrize("policy", [None, Retry(max_attempts=1), Retry(never=("TaskDied",))])
def test_a_failed_batch_is_retried_outside_the_policy_but_not_forever(policy: Retry | None) -> None:
    fault = fault_of(as_shared(Outcome(1, 1, Status.DIED, error="gone"), 2))
    assert decide(policy, fault, {SHARED: SHARED_MAX - 1}, lambda: 1.0) == Again(after_s=0.0, rule=SHARED)
    assert isinstance(decide(policy, fault, {SHARED: SHARED_MAX}, lambda: 1.0), GiveUp)


@pytest.mark.parametrize(
    ("policy", "status", "repeats"),
    [
        (Retry(), Status.FAILED, REPEATS_MAX),
        (Retry(on={OSError: Retry(max_attempts=2)}), Status.FAILED, 1),
        (Retry(never=(OSError,)), Status.FAILED, 0),
        (None, Status.FAILED, 0),
        (Retry(), Status.DIED, 0),
        (Retry(), Status.TIMED_OUT, 0),
    ],
)
def test_a_batch_is_repeated_before_it_is_split_if_its_error_may_pass(
    policy: Retry | None, status: Status, repeats: int
) -> None:
    fault = fault_of(as_shared(Outcome(1, 1, status, error="", fault=Fault(("builtins.OSError",))), 2))
    rules: list[str] = []
    for _ in range(repeats + SHARED_MAX):
        decision = decide(policy, fault, Counter(rules), lambda: 1.0)
        assert isinstance(decision, Again)
        rules.append(decision.rule)
    assert rules == [REPEATED] * repeats + [SHARED] * SHARED_MAX


def test_a_service_that_fails_at_random_does_not_break_up_the_batches() -> None:
    chance, sizes = random.Random(1), []

    @handler(name="flaky_batch", batch=Batch(size=25))
    def send(calls: list[Call]) -> None:
        sizes.append(len(calls))
        if chance.random() < 1 / 3:
            raise ConnectionError("reset")

    with testing.MemoryClient() as client:
        tasks = client.submit_many("flaky_batch", [()] * 500)
        client.run_all()
        assert {task.status().state for task in tasks} == {TaskState.DONE}
    assert len(sizes) <= 2 * 20


def test_a_handler_can_be_called_directly(log: Path) -> None:
    assert batch_handlers.batched([Call((str(log), "ok"), {"unit": "C"})]) == [[1, "ok", {"unit": "C"}]]


@pytest.mark.parametrize("function", [batch_handlers.batched, batch_handlers.batched_async])
def test_run_passes_a_batch_of_one_call(function: Callable[..., Any], log: Path) -> None:
    assert testing.run(function, str(log), "ok", key=7, context="mine").value == [7, "ok", {"context": "mine"}]
    with pytest.raises(TypeError, match="rejected"):
        testing.run(function, str(log), "reject")
    with pytest.raises(HandlerError, match="returned 0 results for 1 calls"):
        testing.run(function, str(log), "omit")


def test_a_value_that_is_not_a_list_is_refused() -> None:
    count_rows = handler(name="count_batch_rows", batch=Batch())(lambda calls: len(calls))
    with pytest.raises(HandlerError, match="returned a value of type int"):
        testing.run(count_rows)


def test_recorded_tasks_run_in_batches(log: Path) -> None:
    assert run_all("batched", log, ["ok"] * (SIZE + 2)) == [TaskState.DONE] * (SIZE + 2)
    assert [len(call) for call in calls_in(log)] == [SIZE, 2]


@pytest.mark.parametrize(
    ("deed", "sizes"), [("raise", [SIZE, SIZE, 3, 1, 1]), ("omit", [SIZE, 3, 1]), ("reject", [SIZE, 1])]
)
def test_one_bad_task_fails_alone(log: Path, deed: str, sizes: list[int]) -> None:
    assert run_all("batched", log, [deed, *OTHERS]) == [TaskState.DEAD, *[TaskState.DONE] * len(OTHERS)]
    bad = calls_in(log)[0][0]
    assert [len(call) for call in calls_in(log) if bad in call] == sizes


def test_at_most_once_tasks_are_not_repeated(log: Path) -> None:
    assert run_all("batched_at_most_once", log, ["raise", "ok"]) == [TaskState.DEAD] * 2
    assert len(calls_in(log)) == 1


def test_exactly_once_tasks_are_checked_one_by_one(log: Path) -> None:
    assert run_all("batched_exactly_once", log, ["raise", "effect", "ok"]) == [TaskState.DEAD, *[TaskState.DONE] * 2]
    (bad, _, plain), second, *_ = calls_in(log)
    assert second == [bad, plain]


@pytest.mark.parametrize("name", ["batched", "batched_async"])
def test_an_eager_async_client_runs_tasks_that_are_submitted_together_in_one_call(log: Path, name: str) -> None:
    async def results() -> list[str]:
        async with testing.AsyncMemoryClient(at_once=True) as client:
            tasks = await client.submit_many(name, [(str(log), "a"), (str(log), "b")])
            return [(await task.result())[1] for task in tasks]

    assert asyncio.run(results()) == ["a", "b"]
    assert len(calls_in(log)) == 1


def test_a_raised_retry_later_does_not_replace_the_arguments_of_other_tasks(log: Path) -> None:
    with testing.MemoryClient() as client:
        tasks = client.submit_many("batched", [(str(log), deed) for deed in ("replace", *map(str, range(SIZE - 1)))])
        client.run_all()
        assert [task.result()[1] for task in tasks] == ["ok", *map(str, range(SIZE - 1))]


@pytest.mark.parametrize("name", ["TaskDied", "TaskTimedOut"])
def test_a_crashed_or_timed_out_batch_of_an_older_worker_is_split_without_a_repeat(name: str) -> None:
    classes = class_names(getattr(quorate, name))
    without_the_root = [each for each in classes if not each.endswith("QuorateBaseError")]
    assert len(without_the_root) < len(classes)
    fault = Fault(classes=(SHARED, *without_the_root))
    assert decide(Retry(), fault, {}, lambda: 1.0) == Again(after_s=0.0, rule=SHARED)
