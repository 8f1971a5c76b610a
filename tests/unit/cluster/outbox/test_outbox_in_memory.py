"""The outbox with a cluster in memory, as in the tests of an application."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from quorate import Refused, handler, testing
from quorate.outbox import Outbox

shipped: list[int] = []


@handler(name="ship_in_memory")
def ship(order: int) -> None:
    shipped.append(order)


def test_what_is_committed_runs_once_and_what_is_rolled_back_does_not(tmp_path: Path) -> None:
    shipped.clear()
    client = testing.MemoryClient()
    outbox = Outbox(client)
    relay = outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db"))
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)
        key = outbox.submit(connection, ship, 1)
        outbox.submit_many(connection, ship, [(2,), (3,)], priority="high")
        connection.commit()
        outbox.submit(connection, ship, 4)
        connection.rollback()
        relay.run_once()
        relay.run_once()
        assert [(task.args, task.key == key) for task in client.submitted] == [
            ((1,), True),
            ((2,), False),
            ((3,), False),
        ]
        assert client.run_all().done == 3
        assert sorted(shipped) == [1, 2, 3]
        outbox.submit(connection, "ship_in_memory", 5, dealy_s=3)
        connection.commit()
        relay.run_once()
        [refused] = outbox.refused(connection)
        assert "did you mean 'delay_s'?" in str(refused.error)


def test_a_dependent_cannot_be_deduplicated_by_a_scope() -> None:
    outbox = Outbox(testing.MemoryClient())
    with closing(sqlite3.connect(":memory:")) as connection:
        outbox.create_table(connection)
        connection.execute("BEGIN")
        keys = outbox.submit_many(connection, ship, [(1,)], unique_scope="report")
        with pytest.raises(Refused, match="use the option unique instead"):
            outbox.options(after=keys, unique_scope="report").submit(connection, ship, 2)
