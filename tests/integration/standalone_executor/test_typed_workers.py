"""Typed arguments in the worker processes of a standalone executor."""

from __future__ import annotations

import pytest

from quorate import Executor, TaskFailed
from quorate.executor import Status
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.integration.standalone_executor.typed_handlers import Bill, Order, Patch, typed_bill, typed_json, typed_ship

HANDLERS = "tests.integration.standalone_executor.typed_handlers"


def numbers(orders: list[Order]) -> list[int]:
    return [one.number for one in orders]


@pytest.mark.parametrize("modules", [(), (HANDLERS,)], ids=["as functions", "as loaded handlers"])
def test_an_executor_converts_the_arguments_of_submitted_functions(modules: tuple[str, ...]) -> None:
    bill = Bill(orders=[Order(1)])
    with Executor(modules, workers=1) as executor:
        assert executor.submit(numbers, [Order(1), Order(2)]).result(60) == [1, 2]
        assert executor.submit(typed_json, {"number": 7}).result(60) == repr((Order(7), None, ""))
        if modules:  # only a declared handler has its context inserted by position
            assert executor.submit(typed_bill, bill).result(60) == repr((bill, (), None, {}))
        with pytest.raises(TaskFailed, match="order: Order has no field 'orders'"):
            executor.submit(typed_ship, bill).result(60)


def test_a_worker_process_converts_the_arguments_of_its_tasks() -> None:
    harness = ExecutorHarness([HANDLERS])
    with harness.executor:
        assert harness.value("typed_ship", Order(7)) == repr(Order(7))
        assert harness.value("typed_ship", {"number": 7}) == "{'number': 7}"
        assert harness.value("typed_patch", Patch(cents=3)) == {"cents": 300}
        misfit = harness.run("typed_ship", Bill(orders=[]))
        assert (misfit.status, misfit.fault and misfit.fault.is_final) == (Status.FAILED, False)
