"""Handlers for the tests of searches."""

import time
from pathlib import Path

from pydantic import BaseModel, SecretStr

from quorate import Batch, Client, Context, Retry, RetryLater, handler


class Account(BaseModel):
    name: str
    pin: SecretStr


@handler
def confirm_order(order, to=""):
    return None


@handler(retry=None)
def refuse(order):
    raise ValueError("payment refused\nthe card has expired")


@handler(retry=Retry(max_attempts=2, base_s=0.01))
def call_gateway(context: Context, order):
    if context.attempt == 1:
        raise TimeoutError("the gateway is slow")


@handler
def postpone_order(order):
    raise RetryLater(3600)


@handler
def hold_order(order, until):
    while not Path(until).exists():
        time.sleep(0.05)


@handler
def held_back(order, password=""):
    return None


@handler
def ship_order_parts(context: Context, order, depth):
    if depth:
        with Client() as client:
            client.options(tags=[f"depth:{depth}"]).submit(ship_order_parts, order, depth - 1)
    return context.tags


@handler(batch=Batch())
def ship_together(calls):
    with Client() as client:
        client.submit(confirm_order, calls[0].args[0])


@handler(convert=True, hide_arguments=["birthday"])
def register_account(order, password, account: Account, birthday):
    return None


@handler(hide_arguments=True)
def diagnose(patient):
    return None


@handler
def after_login(key, args, kwargs, error):
    return None


@handler(retry=None, on_dead=after_login)
def login(order, password):
    raise PermissionError("no")
