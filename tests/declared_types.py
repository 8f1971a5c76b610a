"""What type checkers conclude about a user's submits. `make lint` checks this file with mypy; it is never run.

A `type: ignore` marks a call that must be rejected, because mypy reports the comment if it is not needed.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypedDict, assert_type

from pydantic import BaseModel

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.typed_new_task import new_task
from quorate.cluster.outbox.outbox import Outbox
from quorate.cluster.values.task import Priority
from quorate.executor import Batch, Call, Context, Guarantee, Lane, convert, handler


@dataclass
class Receipt:
    total: int


class Summary(BaseModel):
    text: str


@handler
def charge(order: int) -> Receipt:
    return Receipt(order)


@handler
async def summarize(text: str) -> Summary:
    return Summary(text=text)


@handler
def charge_all(orders: list[int]) -> list[Receipt]:
    return [Receipt(order) for order in orders]


@handler
def bounds(numbers: list[int]) -> tuple[int, int]:
    return min(numbers), max(numbers)


@handler
async def count_words(context: Context, text: str) -> dict[str, int]:
    return {text: context.attempt}


@handler(timeout_s=5)
def report(month: int, title: str, context: Context) -> str:
    return f"{title} {month} {context.key}"


@handler(batch=Batch(size=10))
def embed(calls: list[Call]) -> list[float]:
    return [float(len(call.args)) for call in calls]


@handler
async def fetch(url: str) -> Any:
    return url


class Address(TypedDict):
    city: str


@handler
def resize(width: int, *, context: Context) -> None: ...


@handler
def clean_up(*, context: Context) -> None: ...


@handler
def translate(text: str, context: Context, language: str = "en") -> None: ...


@handler
def ship(to: Address, weights: list[float]) -> None: ...


@handler
def ship_by(way: Literal["air", "sea"], to: Address, context: Context) -> None: ...


@handler
def many_parameters(a: int, b: int, c: int, d: int, e: int, context: Context) -> None: ...


def results_have_the_type_that_arrives(client: Client) -> None:
    assert_type(client.submit(charge, 1).result(), dict[str, Any])
    assert_type(client.submit(summarize, "text").result(), dict[str, Any])
    assert_type(client.submit(charge_all, [1]).result(), Any)
    assert_type(client.submit(bounds, [1]).result(), list[Any])
    assert_type(client.submit(count_words, "text").result(), dict[str, int])
    assert_type(client.submit("charge", 1).result(), Any)
    assert_type(client.submit(fetch, "url").result(), Any)
    assert_type(convert(client.submit(charge, 1).result(), Receipt), Receipt)


async def asyncio_results_have_the_same_types(client: AsyncClient) -> None:
    assert_type(await (await client.submit(charge, 1)).result(), dict[str, Any])
    assert_type(await (await client.submit(count_words, "text")).result(), dict[str, int])
    assert_type(await (await client.options(priority="high").submit(report, 3, "sales")).result(), str)


def groups_have_the_same_types(client: Client, either: str | Callable[..., Any]) -> None:
    assert_type(client.submit_many(charge, [(1,)])[0].result(), dict[str, Any])
    assert_type(client.submit_many(charge, [(1,)]).values(), list[dict[str, Any]])
    assert_type(client.submit_many(summarize, [["text"]]).values(), list[dict[str, Any]])
    assert_type(client.submit_many(charge_all, [([1],)]).values(), list[Any])
    assert_type(client.submit_many(bounds, [{"numbers": [1]}]).values(), list[list[Any]])
    assert_type(client.submit_many(count_words, [("text",)]).values(), list[dict[str, int]])
    assert_type(client.options(priority="high").submit_many(report, [(3, "sales")]).values(), list[str])
    assert_type(client.submit_many(embed, [("text",)]).values(), list[Any])
    assert_type(client.submit_many(fetch, [("url",)]).values(), list[Any])
    assert_type(client.submit_many("charge", [(1,)]).values(), list[Any])
    assert_type(client.submit_many(either, [(1,)]).values(), list[Any])
    assert_type(client.group([1]).values(), list[Any])


async def asyncio_groups_have_the_same_types(client: AsyncClient) -> None:
    assert_type(await (await client.submit_many(charge, [(1,)]))[0].result(), dict[str, Any])
    assert_type(await (await client.options(cost=2).submit_many(report, [(3, "sales")])).values(), list[str])
    assert_type(await (await client.submit_many(embed, [("text",)])).values(), list[Any])


def options_and_arguments_may_be_computed(client: Client, priority: Priority, calls: list[Sequence[Any]]) -> None:
    client.options(priority=priority).submit_many(charge, calls)
    client.submit_many(charge, ((order,) for order in range(3)))
    client.submit_many(charge, [])
    client.submit_many(report, zip([3], ["sales"], strict=True))
    client.submit_many("charge", [("one",), [2], {"order": 3}])
    new_task(charge, calls[0])


def the_context_may_have_any_position(client: Client) -> None:
    client.submit(resize, 64)
    client.submit(resize, width=64)
    client.submit(clean_up)
    client.submit(translate, "text")
    client.submit(translate, "text", "de")
    client.submit(translate, "text", language="de")
    client.submit(report, month=3, title="sales")
    client.submit(many_parameters, 1, 2, 3, 4, e=5)
    client.submit_many(resize, [(64,)])
    client.submit_many(clean_up, [()])
    client.submit_many(translate, [("text", "de")])
    new_task(translate, ("text", "de"))
    client.schedules.add("nightly", clean_up, cron="@daily")
    client.schedules.add("nightly", resize, (64,), cron="@daily")


def literal_values_fit_their_parameters(client: Client) -> None:
    client.submit(ship_by, "air", {"city": "Oslo"})
    client.submit_many(ship, [({"city": "Oslo"}, [1])])
    client.submit_many(ship_by, [("air", {"city": "Oslo"})])
    new_task(ship, ({"city": "Oslo"}, [1]))


def schedules_and_prepared_tasks_take_each_form(client: Client) -> None:
    new_task(charge, (1,), unique="order:1")
    new_task(count_words, arguments=("text",))
    new_task(embed, ("text",))
    new_task("charge", ("one",))
    client.schedules.add("nightly", report, (3, "sales"), cron="@daily", overlap="skip")
    client.schedules.add("nightly", charge, [1], cron="@daily")
    client.schedules.add("nightly", "charge", ("one",), cron="@daily")
    client.schedules.add("nightly", many_parameters, (1, 2, 3, 4), cron="@daily", time_argument="e")


def each_form_of_handler_is_accepted(client: Client, outbox: Outbox) -> None:
    assert_type(client.submit(report, 3, title="sales").result(), str)
    client.options(priority="high").submit(report, 3, "sales")
    assert_type(client.submit(embed, "text").result(), Any)
    outbox.submit(None, report, 3, "sales")


def wrong_arguments_are_rejected(client: Client) -> None:
    client.submit(charge, "one")  # type: ignore[arg-type]
    client.submit(charge_all, 1)  # type: ignore[arg-type]
    client.submit(count_words, 1)  # type: ignore[arg-type]
    client.submit(report, "March", "sales")  # type: ignore[arg-type, call-arg]
    client.submit(report, "March", title="sales")  # type: ignore[arg-type, call-arg]
    client.submit(resize, "wide")  # type: ignore[arg-type]
    client.submit(translate, 1)  # type: ignore[arg-type]
    client.options(cost=2).submit(report, "March", "sales")  # type: ignore[arg-type, call-arg]
    client.submit_many(charge, [("one",)])  # type: ignore[arg-type]
    client.submit_many(charge, [(1, 2)])  # type: ignore[arg-type]
    client.submit_many(count_words, [(1,)])  # type: ignore[arg-type]
    client.options(cost=2).submit_many(report, [(3, 4)])  # type: ignore[arg-type]
    new_task(charge, ("one",))  # type: ignore[arg-type]
    new_task(report, (3, 4))  # type: ignore[arg-type]
    client.schedules.add("nightly", charge, ("one",), cron="@daily")  # type: ignore[arg-type]


async def asyncio_calls_are_checked_too(client: AsyncClient) -> None:
    await client.submit(report, "March", "sales")  # type: ignore[arg-type, call-arg]
    await client.options(cost=2).submit(resize, "wide")  # type: ignore[arg-type]
    await client.submit_many(charge, [("one",)])  # type: ignore[arg-type]
    await client.options(cost=2).submit_many(charge, [("one",)])  # type: ignore[arg-type]
    await client.schedules.add("nightly", charge, ("one",), cron="@daily")  # type: ignore[arg-type]


def misspelled_options_are_rejected(client: Client) -> None:
    client.options(priority="hihg")  # type: ignore[arg-type]
    client.options(guarantee="exactly once")  # type: ignore[arg-type]
    client.options(when_due="now")  # type: ignore[arg-type]
    client.options(run_if="done")  # type: ignore[arg-type]
    client.submit("charge", 1, when_due="now")  # type: ignore[call-overload]
    client.schedules.add("nightly", "charge", cron="@daily", misfire="never")  # type: ignore[call-overload]
    client.schedules.add("nightly", "charge", cron="@daily", overlap="wait")  # type: ignore[call-overload]
    handler(lane="io")  # type: ignore[call-overload]
    handler(guarantee="exactly once")  # type: ignore[call-overload]
    handler(check_when="never")  # type: ignore[call-overload]


def the_outbox_verifies_a_submit_too(outbox: Outbox) -> None:
    outbox.submit(None, resize, 64)
    outbox.submit(None, translate, "text", "de")
    outbox.options(cost=2).submit(None, clean_up)
    outbox.submit(None, resize, "wide")  # type: ignore[arg-type]
    outbox.options(cost=2).submit(None, translate, 1)  # type: ignore[arg-type]
    outbox.submit(None, "charge", 1, when_due="now")  # type: ignore[call-overload]


def a_handler_takes_the_enums_too() -> None:
    handler(lane=Lane.IO_LONG, guarantee=Guarantee.AT_MOST_ONCE)
