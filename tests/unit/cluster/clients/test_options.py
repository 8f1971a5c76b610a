"""An option of a task is defined once, in `values/task.py`: every way to give it has the same names and defaults."""

from __future__ import annotations

import inspect
from importlib.metadata import version
from typing import Any, get_type_hints

import pytest

import quorate
from quorate import AsyncClient, Client, Refused, handler
from quorate.cluster.cli.main import app
from quorate.cluster.client.schedule_calls import ScheduleOptions, new_schedule
from quorate.cluster.client.submitting.json_tasks import FIELDS, task_from_json
from quorate.cluster.client.submitting.new_tasks import SharedOptions, TaskOptions
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc import wire
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.task import TASK_OPTIONS, NewTask
from quorate.outbox import Outbox

DEFINED: dict[str, Any] = {one.name: one.default for one in TASK_OPTIONS}
OF_CALLERS = {"at" if name == "at_ms" else name for name in DEFINED} | {"unique_scope"}
OF_ONE_TASK = {"unique", "unique_for_s"}
UNSCHEDULED = {"unique_scope", "order_key", "cost", "debounce_key", "max_delay_s", "after", "run_if", "alias"}
APART = {"priority", "tenant", "tags", *UNSCHEDULED}  # may be arguments of a handler, so `options` takes them
OF_TIME = {"delay_s", "at", "when_due"}  # a schedule has times of its own


def test_options_apart_from_arguments_are_all_of_them() -> None:
    assert set(get_type_hints(TaskOptions)) == OF_CALLERS | {"key"}
    assert set(get_type_hints(SharedOptions)) == OF_CALLERS - OF_ONE_TASK


@pytest.mark.parametrize("client", [Client, AsyncClient, Outbox])
def test_keywords_of_a_submit_have_the_defaults_that_are_defined(client: type) -> None:
    given = {
        one.name: one.default
        for one in inspect.signature(client.submit).parameters.values()  # type: ignore[attr-defined]
        if one.kind is one.KEYWORD_ONLY
    }
    assert given == {name: value for name, value in DEFINED.items() if name not in {"at_ms", *APART}} | {"at": None}


def test_a_task_file_takes_each() -> None:
    assert set(FIELDS) == OF_CALLERS | {"handler", "args"}


def test_the_command_has_a_flag_for_each() -> None:
    from typer.main import get_command

    [submit] = [command for name, command in get_command(app).commands.items() if name == "submit"]  # type: ignore[attr-defined]
    assert {one.name for one in submit.params} >= OF_CALLERS


def test_a_schedule_takes_all_but_those_of_time() -> None:
    assert set(get_type_hints(ScheduleOptions)) >= OF_CALLERS - OF_ONE_TASK - OF_TIME - UNSCHEDULED
    assert set(get_type_hints(Schedule)) >= (OF_CALLERS - OF_ONE_TASK - OF_TIME - {"expires_s", *UNSCHEDULED}) | {
        "expires_ms"
    }


def test_the_wire_carries_each() -> None:
    samples = {str: "text", tuple: ("a", "b")}
    given = {name: samples.get(type(default)) or type(default)(7) for name, default in DEFINED.items()}
    task = NewTask(handler="add", arguments=b"x", key=3, **given)
    request = wire.tasks_to_message([task], [3])
    assert wire.task_from_message(pb.SubmitRequest.FromString(request.SerializeToString()).tasks[0]) == task
    plain = NewTask(handler="add", arguments=b"x", key=3)
    assert wire.task_from_message(wire.tasks_to_message([plain], [3]).tasks[0]) == plain


def test_a_schedule_takes_a_function_and_refuses_other_options() -> None:
    @handler
    def scheduled_by_function() -> None: ...

    assert new_schedule("n", scheduled_by_function, cron="@daily").handler == "scheduled_by_function"
    with pytest.raises(Refused, match="a schedule has no option 'alias'; its options are cron, "):
        new_schedule("n", "h", cron="@daily", alias="a")


def test_a_cost_in_json_may_be_written_as_a_float_but_not_as_a_string() -> None:
    assert task_from_json({"handler": "h", "cost": 1200.0}, "line 1").cost == 1200
    for cost, message in ((1.5, "expected a whole number"), ("1200", "without quotes")):
        with pytest.raises(Refused, match=message):
            task_from_json({"handler": "h", "cost": cost}, "line 1")


def test_the_package_has_a_version() -> None:
    assert quorate.__version__ == version("quorate")
