"""Handlers with typed parameters. Each returns the `repr` of what it received."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Annotated, Any

from pydantic import AfterValidator, BaseModel

from quorate import Context, checks, handler

if TYPE_CHECKING:
    from logging import Logger


@dataclass
class Order:
    number: int
    due: datetime | None = None


class Bill(BaseModel):
    orders: list[Order]


class Patch(BaseModel):
    cents: Annotated[int, AfterValidator(lambda euros: euros * 100)]
    note: str = ""


@handler
def typed_patch(patch: Patch) -> Any:
    return patch.model_dump(exclude_unset=True)


@handler
def typed_ship(order: Order, at: datetime | None = None, log: Logger | None = None) -> str:
    return repr(order)


@handler
async def typed_bill(context: Context, bill: Bill, /, *more: Order, last: Any = None, **named: Order) -> str:
    return repr((bill, more, last, named))


@handler(convert=True)
def typed_json(order: Order, at: datetime | None = None, note="") -> str:  # type: ignore[no-untyped-def]
    return repr((order, at, note))


@handler(retry=None)
def typed_number(order: Order) -> int:
    return order.number


@handler
def typed_unannotated(order) -> str:  # type: ignore[no-untyped-def]
    return repr(order)


def is_paid(order):  # type: ignore[no-untyped-def]
    return order.number == 7


@handler(guarantee="exactly-once", check=checks.callback(is_paid, is_fencing=True))
def typed_pay(context: Context, order: Order) -> None:
    """The check has no annotations of its own."""
