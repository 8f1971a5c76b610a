"""What type checkers conclude about a user's submits. `make lint` checks this file with mypy; it is never run.

A `type: ignore` marks a call that must be rejected, because mypy reports the comment if it is not needed.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, assert_type

from pydantic import BaseModel

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.client import Client
from quorate.cluster.outbox.outbox import Outbox
from quorate.executor import Batch, Call, Context, convert, handler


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


def options_and_arguments_may_be_computed(client: Client, priority: str, calls: list[Sequence[Any]]) -> None:
    """A type that rejected a misspelled priority or a wrong tuple would reject these correct calls too."""
    client.options(priority=priority).submit_many(charge, calls)


def each_form_of_handler_is_accepted(client: Client, outbox: Outbox) -> None:
    assert_type(client.submit(report, 3, title="sales").result(), str)
    client.options(priority="high").submit(report, 3, "sales")
    assert_type(client.submit(embed, "text").result(), Any)
    outbox.submit(None, report, 3, "sales")


def wrong_arguments_are_rejected(client: Client) -> None:
    client.submit(charge, "one")  # type: ignore[arg-type]
    client.submit(charge_all, 1)  # type: ignore[arg-type]
    client.submit(count_words, 1)  # type: ignore[arg-type]
