"""Record a payment in SQLite exactly once, by inserting the task key in the same transaction.

Set $SHOP_DB to a database file that all nodes share, and start them with `--handlers examples.checks.sqlite_payment`.
"""

import os
import sqlite3

from quorate import Context, checks, handler


def connect() -> sqlite3.Connection:
    """Open the database. With mode=rw, a missing file is an error instead of an empty database and a false "not done"."""
    path = os.environ.get("SHOP_DB", "/srv/shop/shop.db")
    return sqlite3.connect(f"file:{path}?mode=rw", uri=True, timeout=5.0)


paid = checks.sql(connect)


@handler(guarantee="exactly-once", check=paid)
def record_payment(context: Context, order: str, cents: int) -> None:
    with paid.transaction(context) as connection:
        connection.execute("INSERT INTO payments VALUES (?, ?)", (order, cents))
