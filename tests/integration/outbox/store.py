"""A shop's database with an outbox, in SQLite or PostgreSQL, and queries for what its tasks have done."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import Any

from quorate import Client
from quorate.cluster.outbox.database import connector
from quorate.executor import decode_arguments
from quorate.outbox import Outbox
from tests.waiting import until

WITHIN_S = 30.0
TABLES = ("quorate_outbox", "orders", "shipped")


class PatientClient(Client):
    """Ignores the outbox's one-second timeout for reserving keys, which a busy machine can exceed."""

    def reserve(self, count: int, timeout_s: float | None = None) -> list[int]:
        return super().reserve(count, WITHIN_S)


class Store:
    def __init__(self, url: str) -> None:
        self.url = url
        self.connect = connector(url)

    def begin(self, outbox: Outbox) -> None:
        """Create empty tables."""
        with closing(self.connect()) as connection:
            for table in TABLES:
                connection.execute(f"DROP TABLE IF EXISTS {table}")
            connection.execute("CREATE TABLE orders (id BIGINT)")
            connection.execute("CREATE TABLE shipped (id BIGINT, task_key BIGINT, found BIGINT)")
            outbox.create_table(connection)
            connection.commit()

    def order(self, connection: Any, outbox: Outbox, number: int) -> int | None:
        """Insert an order and submit its task, without committing."""
        connection.execute(f"INSERT INTO orders VALUES ({number})")
        return outbox.submit(connection, "ship", self.url, number)

    def ask(self, statement: str) -> list[tuple[Any, ...]]:
        with closing(self.connect()) as connection:
            return list(connection.execute(statement).fetchall())

    def change(self, statement: str) -> None:
        with closing(self.connect()) as connection:
            connection.execute(statement)
            connection.commit()

    def left(self) -> int:
        return int(self.ask("SELECT count(*) FROM quorate_outbox")[0][0])

    def waiting(self) -> dict[int, int | None]:
        """Return the task key of each outbox row, by order number."""
        rows = self.ask("SELECT arguments, task_key FROM quorate_outbox")
        return {decode_arguments(arguments)[0][1]: key for arguments, key in rows}

    def shipped(self) -> dict[int, set[int]]:
        """Return the keys of the tasks that shipped each order, and check that each task saw its order."""
        rows = self.ask("SELECT id, task_key, found FROM shipped")
        assert [row for row in rows if row[2] != 1] == []
        return {number: {key for one, key, _ in rows if one == number} for number, _, _ in rows}

    def await_shipped(self, orders: Sequence[int]) -> dict[int, set[int]]:
        """Wait until exactly these orders are shipped, and check that each was shipped by one task."""
        until(
            lambda: set(orders) <= self.shipped().keys() and not self.left(),
            f"{orders} are shipped",
            progress=lambda: len(self.shipped()),
        )
        found = self.shipped()
        assert sorted(found) == sorted(orders)
        assert [keys for keys in found.values() if len(keys) != 1] == []
        return found
