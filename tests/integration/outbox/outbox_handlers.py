"""Handlers for the outbox tests. `ship` records its key and whether its order was visible."""

from __future__ import annotations

from contextlib import closing

from quorate import Context, handler
from quorate.cluster.outbox.database import connector


@handler
def ship(url: str, order: int, context: Context) -> None:
    with closing(connector(url)()) as connection:
        found = connection.execute(f"SELECT count(*) FROM orders WHERE id = {order:d}").fetchone()[0]
        connection.execute(f"INSERT INTO shipped VALUES ({order:d}, {context.key:d}, {found:d})")
        connection.commit()


@handler
def tick() -> None:
    """Do nothing. Tests wait for this task to know that earlier submits have had time to run."""
