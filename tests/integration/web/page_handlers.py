"""Handlers of a shop, for the tests and the pictures of the web page."""

from __future__ import annotations

import time
from pathlib import Path

from quorate import Client, Retry, RetryLater, handler
from quorate.executor import Context

LONG_NAME = "shop.integrations.marketplaces.synchronization.tasks.download_all_supplier_catalogues"


def never_knows(order: int, context: Context) -> None:
    """Always answer unknown."""


@handler(guarantee="exactly-once", check=never_knows)
def pay(order: int, context: Context) -> str:
    return f"paid {order}"


@handler
def resize(picture: str, width: int = 800) -> str:
    time.sleep(0.002 * (len(picture) % 7))
    print(f"{picture} is {width} wide")
    return f"{width}/{picture}"


@handler(retry=Retry(max_attempts=2, base_s=0.05))
def import_orders(file: str) -> None:
    raise ValueError(f"{file}: <img src=x onerror=document.title='broken'> is no order")


@handler(retry=Retry(base_s=600))
def fetch(url: str) -> None:
    raise ConnectionError("it is closed")


@handler
def fetch_later(url: str, context: Context) -> str:
    if context.attempt == 1:
        raise RetryLater(after_s=3600)
    return "fetched"


@handler
def report(day: str) -> None:
    """Run until the task is cancelled."""
    while True:
        time.sleep(30)


@handler(retry=None)
def confirm_order(order: int, password: str, fails: bool = False) -> None:
    if fails:
        raise ValueError("not confirmed\nthe mailbox is full")


@handler
def ship_order(order: int) -> None:
    with Client() as client:
        client.submit(confirm_order, order, "hunter2", fails=True)


@handler
def scan(file: str) -> None:
    time.sleep(0.3)


@handler(lane="cpu-long")
def invoice(month: str, gate: str) -> None:
    """Run until the file `gate` exists."""
    while not Path(gate).exists():
        time.sleep(0.05)


@handler(retry=None)
def fetch_picture(unless_exists: str) -> None:
    if unless_exists and Path(unless_exists).exists():
        raise ConnectionError("the picture server is down")


@handler(retry=None)
def reject(error: str) -> None:
    raise ValueError(error)


@handler(retry=Retry(base_s=86_400, cap_s=86_400))
def stall(error: str) -> None:
    raise ValueError(error)


@handler(name=LONG_NAME, retry=None)
def crawl(url: str) -> None:
    raise ConnectionError(f"cannot reach {url}")
