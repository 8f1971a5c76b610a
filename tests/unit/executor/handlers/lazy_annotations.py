"""A program for Python 3.14, whose annotations name types that do not exist when its functions are defined."""

# ruff: noqa: F821, PT017

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from quorate import Batch, Call, Context, PayloadError, checks, convert, handler
from quorate.executor import testing
from quorate.executor.running.worker_process.submitted_functions import SubmittedFunctions

if TYPE_CHECKING:
    from decimal import Decimal


def is_charged(order: Order, amount: Decimal, context: Context) -> bool:
    return order.number == context.key


@handler(guarantee="exactly-once", check=checks.callback(is_charged, is_fencing=True))
def charge(order: Order, amount: Decimal | None) -> Decimal:
    return order.number * amount


@handler(batch=Batch())
def charge_all(calls: list[Call[Decimal]]) -> list[Decimal]:
    return [call.args[0] for call in calls]


def undeclared(amount: Decimal, context: Context, rows: int[str] = 0) -> Any:
    return amount + context.key


@dataclass
class Order:
    number: int


@dataclass
class Bill:
    total: Decimal


def main() -> None:
    assert testing.run(charge, Order(7), 2).value == 14
    assert testing.check(charge, Order(7), 2, key=7).answer is checks.Answer.DONE
    assert testing.run(charge_all, 1).value == 1
    assert testing.run(undeclared, 1, key=2).value == 3
    functions = SubmittedFunctions()
    functions.announce("__main__:undeclared", "__main__", None)
    assert functions.find("__main__:undeclared").wants_context
    try:
        convert({"total": 1}, Bill)
    except PayloadError as error:
        assert "TYPE_CHECKING" in str(error)
    else:
        raise AssertionError("the annotation of Bill cannot be resolved")


if __name__ == "__main__":
    main()
