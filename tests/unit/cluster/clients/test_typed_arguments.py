"""Typed arguments on their way from a client to a handler, in an in-memory cluster."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from functools import wraps
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from quorate import Batch, Call, DeadFilter, HandlerError, TaskDead, checks, handler, testing
from quorate.cluster.values.formats.envelope import decode_envelope, encode_task
from quorate.executor import encode_arguments
from quorate.outbox import Outbox
from tests.integration.standalone_executor.typed_handlers import (
    Bill,
    Order,
    typed_bill,
    typed_number,
    typed_pay,
    typed_ship,
)

ORDER = Order(7, datetime(2026, 12, 22, 9, tzinfo=ZoneInfo("Europe/Berlin")))


@pytest.fixture
def client() -> Iterator[testing.MemoryClient]:
    with testing.in_memory(at_once=True) as made:
        yield made


def test_a_model_arrives_as_a_model_by_function_and_by_name(client: testing.MemoryClient) -> None:
    assert client.submit(typed_ship, ORDER).result() == repr(ORDER)
    assert client.submit("typed_ship", order=ORDER).result() == repr(ORDER)
    assert [(one.args, one.kwargs) for one in client.submitted] == [((ORDER,), {}), ((), {"order": ORDER})]


def test_every_kind_of_parameter_is_converted(client: testing.MemoryClient) -> None:
    bill = Bill(orders=[ORDER])
    received = client.submit(typed_bill, bill, Order(1), last=Order(2), gift=Order(3)).result()
    assert received == repr((bill, (Order(1),), {"number": 2, "due": None}, {"gift": Order(3)}))


def test_a_dict_still_arrives_as_a_dict(client: testing.MemoryClient) -> None:
    assert client.submit("typed_ship", {"anything": 1}).result() == "{'anything': 1}"
    received = client.submit("typed_bill", {"orders": []}, Order(1)).result()
    assert received == repr(({"orders": []}, (Order(1),), None, {}))


def test_a_handler_that_trips_over_a_dict_names_the_option(client: testing.MemoryClient) -> None:
    with pytest.raises(TaskDead, match=r"no attribute 'number' \(if 'order' was submitted .*convert=True"):
        client.submit("typed_number", {"number": 7}).result()


def test_with_convert_json_arrives_as_the_annotated_types(client: testing.MemoryClient) -> None:
    received = client.submit("typed_json", {"number": 7}, "2026-12-22T08:00:00Z", note={"a": 1}).result()
    assert received == repr((Order(7), datetime(2026, 12, 22, 8, tzinfo=UTC), {"a": 1}))


@pytest.mark.parametrize(
    ("name", "args", "text"),
    [
        ("typed_json", [{"number": "7"}], "order.number: expected int, but got '7'"),
        ("typed_json", [ORDER, []], "expected datetime"),
        ("typed_unannotated", [ORDER], "the parameter has no annotation"),
        ("typed_ship", [ORDER, None, ORDER], "an annotation of the parameter 'log' cannot be resolved"),
    ],
)
def test_a_value_that_does_not_fit_fails_without_retries(
    client: testing.MemoryClient, name: str, args: list[Any], text: str
) -> None:
    with pytest.raises(TaskDead, match=text):
        client.submit(name, *args).result()
    assert [len(one.attempts) for page in client.dead(DeadFilter()) for one in page.tasks] == [1]


@pytest.mark.parametrize("name", ["typed_ship", "typed_pay"])
def test_a_model_that_does_not_fit_waits_for_other_code(client: testing.MemoryClient, name: str) -> None:
    task = client.submit(name, Bill(orders=[]))
    assert "Order has no field 'orders'" in client.explain(task.key).runs[-1].error
    assert client.explain(task.key).runs[-1].state == "failed"


def test_a_check_receives_what_its_handler_receives() -> None:
    assert testing.check(typed_pay, Order(7)).answer is checks.Answer.DONE
    assert testing.check(typed_pay, Order(8)).answer is checks.Answer.NOT_DONE


def test_the_check_of_arguments_that_do_not_fit_answers_unknown() -> None:
    result = testing.check(typed_pay, Bill(orders=[]))
    assert result.answer is checks.Answer.UNKNOWN
    assert "Order has no field 'orders'" in result.why


def test_a_unit_test_runs_a_handler_with_a_model() -> None:
    assert testing.run(typed_number, ORDER).value == 7
    with pytest.raises(TypeError, match="Order has no field 'orders'"):
        testing.run(typed_number, Bill(orders=[]))


def test_a_decorated_handler_keeps_its_annotations() -> None:
    @handler(name="typed_decorated")
    @wraps(typed_number)
    def decorated(*args: Any) -> int:
        return typed_number(*args)

    assert testing.run(decorated, ORDER).value == 7


def test_a_batch_handler_receives_dicts() -> None:
    def numbers(calls: list[Call]) -> list[int]:
        return [call.args[0]["number"] for call in calls]

    with pytest.raises(HandlerError, match="convert=True has no effect"):
        handler(batch=Batch(), convert=True)(numbers)
    assert testing.run(handler(name="typed_batch", batch=Batch())(numbers), ORDER).value == 7


def test_a_schedule_with_a_time_argument_keeps_its_models(client: testing.MemoryClient) -> None:
    client.schedules.add("ship", "typed_ship", [ORDER], every_s=60, time_argument="at")
    client.advance(61)
    assert {client.result(one.key) for one in client.submitted} == {repr(ORDER)}


def test_the_outbox_keeps_models(client: testing.MemoryClient, tmp_path: Path) -> None:
    outbox = Outbox(client)
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)
        key = outbox.submit(connection, typed_ship, ORDER)
        connection.commit()
    outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db")).run_once()
    assert client.result(key) == repr(ORDER)


def test_a_kafka_record_keeps_the_typed_arguments() -> None:
    arguments = encode_arguments([Order(7)], {})
    assert decode_envelope(encode_task("typed_ship", "", arguments, 0, 1)).arguments == arguments
