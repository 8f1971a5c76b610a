"""Record a payment in PostgreSQL exactly once, from a synchronous and from an async handler.

Each handler inserts its task's ID in the same transaction as the payment. If a node dies during a run, Quorate calls
the *check*, which uses that row to tell whether the payment was committed, before it runs the task again.

Install psycopg and set $SHOP_DSN. The timeouts keep a check from hanging on an unresponsive database, and keep a second
attempt from waiting forever for the open transaction of a paused first attempt.
"""

import os
from typing import Any

import psycopg

from quorate import Context, checks, handler

OPTIONS: dict[str, Any] = {"connect_timeout": 5, "options": "-c statement_timeout=10s"}


def dsn() -> str:
    return os.environ.get("SHOP_DSN", "dbname=shop")


paid = checks.sql(lambda: psycopg.connect(dsn(), **OPTIONS))
paid_async = checks.async_sql(lambda: psycopg.AsyncConnection.connect(dsn(), **OPTIONS))


@handler(guarantee="exactly-once", check=paid)
def pay(context: Context, order: str, cents: int) -> None:
    with paid.transaction(context) as connection:
        connection.execute("INSERT INTO payments VALUES (%s, %s)", (order, cents))


@handler(guarantee="exactly-once", check=paid_async)
async def pay_async(context: Context, order: str, cents: int) -> None:
    async with paid_async.transaction(context) as connection:
        await connection.execute("INSERT INTO payments VALUES (%s, %s)", (order, cents))


@handler(guarantee="exactly-once", check=paid)
def pay_in_my_own_transaction(context: Context, order: str, cents: int) -> None:
    """Record the payment with `mark`, which suits connections that come from a pool or another library."""
    with psycopg.connect(dsn(), **OPTIONS) as connection:  # commits on success, rolls back on an exception
        paid.mark(connection, context)
        connection.execute("INSERT INTO payments VALUES (%s, %s)", (order, cents))
