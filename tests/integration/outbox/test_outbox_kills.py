"""Kills the application or the relay at every step. Each committed order gets exactly one task, and others get none."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from quorate.outbox import Outbox
from tests.chaos.key_service.line_process import LineProcess
from tests.integration.outbox.store import Store

pytestmark = pytest.mark.slow

Start = Callable[..., LineProcess]


@pytest.fixture
def start(store: Store, tmp_path: Path) -> Iterator[Start]:
    with ExitStack() as stack:

        def start(role: str, api: str, *rest: object) -> LineProcess:
            words = [role, store.url, api, *map(str, rest)]
            started = LineProcess(Path(__file__).with_name("actor.py"), words, tmp_path / "actor.err")
            stack.callback(started.close)
            return started

        yield start


def kill_at(process: LineProcess, point: str) -> None:
    while process.wait("at") != [point]:
        process.tell("go")
    process.kill()


@pytest.mark.parametrize(("point", "orders"), [("order written", [2]), ("order committed", [1, 2])])
def test_a_killed_application_ships_only_committed_orders(
    store: Store, outbox: Outbox, start: Start, api: str, point: str, orders: list[int]
) -> None:
    kill_at(start("order", api, 1), point)
    with outbox.relay(store.connect), closing(store.connect()) as connection:
        store.order(connection, outbox, 2)
        connection.commit()
        store.await_shipped(orders)


@pytest.mark.parametrize(
    "point",
    ["key not written", "key written", "key committed", "delete not written", "delete written", "delete committed"],
)
def test_a_killed_relay_submits_each_row_under_one_key(
    store: Store, outbox: Outbox, start: Start, api: str, point: str
) -> None:
    # Given: an order that got its key in its transaction, and one that did not
    with closing(store.connect()) as connection:
        first = store.order(connection, outbox, 1)
        store.order(connection, outbox, 2)
        connection.execute(f"UPDATE quorate_outbox SET task_key = NULL WHERE task_key <> {first}")
        connection.commit()
    # When
    kill_at(start("relay", api), point)
    # Then any row that may have been submitted has its key stored, and is submitted under no other key
    waiting = store.waiting()
    assert None not in waiting.values() or point in ("key not written", "key written")
    with outbox.relay(store.connect):
        shipped = store.await_shipped([1, 2])
    assert shipped[1] == {first}
    assert [order for order, key in waiting.items() if key and shipped[order] != {key}] == []
