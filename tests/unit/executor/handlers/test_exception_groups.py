"""Retry rules apply to the exceptions inside an `ExceptionGroup`."""

from __future__ import annotations

import asyncio

import pytest

from quorate import Batch, Call, Retry, RetryLater, TaskState, handler, testing
from quorate.executor import Again, GiveUp, decide
from quorate.executor.handlers.registry import registered
from quorate.executor.retries import LATER, OWN, is_shared
from quorate.executor.running.worker_process.calls import NO_ARGUMENTS, HandlerCall, describe_failure
from quorate.executor.running.worker_process.reporting.batch_outcomes import failed_call

POLICY = Retry(max_attempts=3, on={ConnectionError: Retry(max_attempts=50), "Unlucky": None}, never=(ValueError,))


class Unlucky(ExceptionGroup):
    pass


@handler(retry=POLICY)
async def in_task_group() -> None:
    async def parse() -> None:
        raise ValueError("not a number")

    async with asyncio.TaskGroup() as group:
        group.create_task(parse())


@handler(batch=Batch())
def grouped_batch(calls: list[Call]) -> None: ...


def group(*errors: Exception) -> ExceptionGroup:
    return ExceptionGroup("several", errors)


@pytest.mark.parametrize(
    ("error", "decision"),
    [
        (group(ConnectionError()), Again(after_s=1.0, rule="builtins.ConnectionError")),
        (group(ConnectionError(), KeyError()), Again(after_s=1.0, rule=OWN)),
        (group(KeyError(), group(ValueError())), GiveUp(why="builtins.ValueError is never retried")),
        (group(RetryLater(5), group(RetryLater(30))), Again(after_s=30.0, rule=LATER)),
        (group(RetryLater(30), KeyError()), Again(after_s=1.0, rule=OWN)),
        (Unlucky("named", [ConnectionError()]), GiveUp(why="Unlucky is never retried")),
    ],
)
def test_one_exception_of_a_group_decides(error: Exception, decision: Again | GiveUp) -> None:
    call = HandlerCall(registered()["in_task_group"], "in_task_group")
    *_, fault = describe_failure(call.handler, call, error, NO_ARGUMENTS, None)
    assert fault is not None
    assert decide(POLICY, fault, {}, lambda: 1.0) == decision


def test_an_error_in_a_task_group_that_is_never_retried_gets_one_attempt() -> None:
    with testing.MemoryClient() as client:
        task = client.submit(in_task_group)
        client.run_all()
        assert task.status().state is TaskState.DEAD
        assert "ValueError is never retried" in (task.status().error or "")


def test_retry_later_in_a_group_postpones_a_batch_without_splitting_it() -> None:
    call = HandlerCall(registered()["grouped_batch"], "grouped_batch")
    fault = failed_call(call, group(RetryLater(30)), None, 5).fault
    assert fault is not None
    assert (is_shared(fault), fault.after_s) == (False, 30.0)
