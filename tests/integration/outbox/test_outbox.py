"""An outbox task belongs to its transaction: it runs only after the commit, and is never lost after it."""

from __future__ import annotations

import asyncio
import logging
import re
import socket
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from quorate import AsyncClient, Client, Refused, TaskState
from quorate.cluster.outbox.database import connector
from quorate.outbox import Outbox
from tests.integration.outbox.outbox_handlers import ship, tick
from tests.integration.outbox.store import Store
from tests.waiting import until


@pytest.fixture
def nobody() -> Iterator[Client]:
    """A client of nodes that are down."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))  # and does not listen
        with Client(f"127.0.0.1:{probe.getsockname()[1]}") as client:
            yield client


def test_a_task_runs_after_the_commit_and_sees_its_row(store: Store, outbox: Outbox, client: Client) -> None:
    keys = {}
    with outbox.relay(store.connect), closing(store.connect()) as connection:
        for number in range(10):
            keys[number] = store.order(connection, outbox, number)
            client.submit("tick").result()  # without an outbox, ours would have run by now
            connection.commit()
        assert store.await_shipped(range(10)) == {number: {key} for number, key in keys.items()}


def test_a_rollback_discards_the_task(store: Store, outbox: Outbox) -> None:
    with outbox.relay(store.connect), closing(store.connect()) as connection:
        store.order(connection, outbox, 1)
        connection.rollback()
        store.order(connection, outbox, 2)
        connection.commit()
        store.await_shipped([2])


def test_tasks_committed_during_a_cluster_outage_are_submitted_later_with_one_key_each(
    store: Store, outbox: Outbox, nobody: Client, caplog: pytest.LogCaptureFixture
) -> None:
    alone = Outbox(nobody)
    with closing(store.connect()) as connection:
        assert [store.order(connection, alone, number) for number in range(30)] == [None] * 30
        assert alone.submit_many(connection, "tick", [()]) is None
        connection.commit()
    with alone.relay(store.connect):
        until(lambda: store.ask("SELECT error FROM quorate_outbox WHERE error IS NOT NULL"), "the relay has tried")
    with outbox.relay(store.connect), outbox.relay(store.connect):  # two at once
        store.await_shipped(range(30))
    told = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
    assert [re.split("[,;]", line.partition(":")[2].strip())[0] for line in told] == [
        "cannot reserve keys",
        "tasks are waiting for the cluster",
    ]


def test_a_refused_task_is_kept_with_its_reason_and_blocks_no_other(store: Store, outbox: Outbox) -> None:
    with outbox.relay(store.connect), closing(store.connect()) as connection:
        outbox.submit(connection, "tick", unique="x" * 2000)
        outbox.submit(connection, "tikc")
        store.order(connection, outbox, 1)
        connection.commit()
        until(lambda: len(outbox.refused(connection)) == 2, "both are refused")
        wrong, unknown = outbox.refused(connection)
        connection.rollback()
        assert "shorten it" in str(wrong.error)
        assert "no node has a handler 'tikc'" in str(unknown.error)

        connection.execute("UPDATE quorate_outbox SET options = '{}' WHERE handler = 'tick'")
        outbox.retry(connection, [wrong.id])
        outbox.discard(connection, [unknown.id])
        connection.commit()
        store.await_shipped([1])


def test_times_count_from_the_submit_and_not_from_the_relay(store: Store, outbox: Outbox, client: Client) -> None:
    with closing(store.connect()) as connection:
        late = outbox.submit(connection, "tick", expires_s=0.001)
        soon = outbox.submit(connection, "tick", delay_s=0.001, expires_s=3600)
        hour = outbox.submit(connection, "tick", at=datetime.now(UTC) + timedelta(hours=1))
        [own] = client.reserve(1)
        high = outbox.options(priority="high", unique=f"once-{late}", key=own).submit(connection, tick)
        assert high == own
        connection.commit()
    with outbox.relay(store.connect):
        until(lambda: not store.left(), "all are submitted")
    client.wait([late, soon, high])
    states = [client.status(key).state for key in (late, soon, hour, high)]
    assert states == [TaskState.EXPIRED, TaskState.DONE, TaskState.DELAYED, TaskState.DONE]


def test_a_relay_recovers_from_a_database_error(store: Store, outbox: Outbox, caplog: pytest.LogCaptureFixture) -> None:
    with closing(store.connect()) as connection:
        connection.execute("ALTER TABLE quorate_outbox RENAME TO away")
        connection.commit()
        with outbox.relay(store.connect):
            until(lambda: "outbox.create_table(connection)" in caplog.text, "it says that the table is missing")
            connection.execute("ALTER TABLE away RENAME TO quorate_outbox")
            store.order(connection, outbox, 1)
            connection.commit()
            store.await_shipped([1])
    assert caplog.text.count("tasks are waiting for the database") == 1


def test_outbox_run_relays_until_sigterm(store: Store, outbox: Outbox, api: str) -> None:
    with closing(store.connect()) as connection:
        store.order(connection, outbox, 1)
        connection.commit()
    command = [sys.executable, "-m", "quorate.cluster.cli.main", "outbox", "run", "--database", store.url, "--api", api]
    with subprocess.Popen(command) as relay:
        try:
            store.await_shipped([1])
        finally:
            relay.terminate()
        assert relay.wait(20) == 0


def engine_url(store: Store) -> str:
    return store.url.replace("postgresql:", "postgresql+psycopg:")


def test_outbox_works_with_sqlalchemy_sessions_and_connections(store: Store, outbox: Outbox) -> None:
    engine = sqlalchemy.create_engine(engine_url(store))
    order = sqlalchemy.text("INSERT INTO orders VALUES (:id)")
    with outbox.relay(engine.connect):
        with Session(engine) as session, session.begin():
            session.execute(order, {"id": 1})
            outbox.submit(session, ship, store.url, 1)
        with engine.begin() as connection:
            connection.execute(order, {"id": 2})
            assert len(outbox.submit_many(connection, "ship", [(store.url, 2)]) or ()) == 1
        with Session(engine) as session:
            session.execute(order, {"id": 3})
            outbox.submit(session, "ship", store.url, 3)
        store.await_shipped([1, 2])
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as itself, pytest.raises(Refused):
        outbox.submit(itself, "tick")
    engine.dispose()


async def through_an_async_session(store: Store, outbox: Outbox) -> None:
    engine = create_async_engine(engine_url(store).replace("sqlite:", "sqlite+aiosqlite:"))
    async with AsyncSession(engine) as session, session.begin():
        await session.execute(sqlalchemy.text("INSERT INTO orders VALUES (1)"))
        await session.run_sync(outbox.submit, "ship", store.url, 1)
        with pytest.raises(Refused, match="run_sync"):
            outbox.submit(session, "tick")
    await engine.dispose()


def test_outbox_works_with_an_async_sqlalchemy_session(store: Store, outbox: Outbox) -> None:
    asyncio.run(through_an_async_session(store, outbox))
    with outbox.relay(store.connect):
        store.await_shipped([1])


def test_reserving_keys_does_not_block_the_event_loop(
    store: Store, nobody: Client, caplog: pytest.LogCaptureFixture
) -> None:
    asyncio.run(through_an_async_session(store, Outbox(nobody)))
    [gave_up] = [record for record in caplog.records if "cannot reserve keys" in record.getMessage()]
    assert gave_up.thread != threading.get_ident()
    assert store.waiting() == {1: None}


def test_the_advice_for_an_async_scoped_session_works(store: Store, outbox: Outbox) -> None:
    async def order() -> int | None:
        url = store.url.replace("postgresql:", "postgresql+asyncpg:").replace("sqlite:", "sqlite+aiosqlite:")
        engine = create_async_engine(url)
        session = async_scoped_session(async_sessionmaker(engine), asyncio.current_task)
        with pytest.raises(Refused, match=re.escape("await session().run_sync(outbox.submit")):
            outbox.submit(session, "tick")
        key = await session().run_sync(outbox.submit, "ship", store.url, 1)
        await session.commit()
        await session.remove()
        await engine.dispose()
        return key

    key = asyncio.run(order())
    assert key is not None
    assert store.waiting() == {1: key}


def test_a_session_with_binds_needs_a_connection_only_if_it_has_several_engines(store: Store, outbox: Outbox) -> None:
    engine, other = sqlalchemy.create_engine(engine_url(store)), sqlalchemy.create_engine("sqlite://")
    orders, shipped = (sqlalchemy.Table(name, sqlalchemy.MetaData()) for name in ("orders", "shipped"))
    sessions = sessionmaker(binds={orders: engine, shipped: engine})
    for number, session in enumerate((sessions(), scoped_session(sessions))):
        outbox.submit(session, "ship", store.url, 9)
        session.rollback()
        outbox.submit(session, "ship", store.url, number)
        session.commit()
    with Session(binds={orders: engine, shipped: other}) as session, session.begin():
        with pytest.raises(Refused, match=r"bound to 2 engines.*bind_arguments"):
            outbox.submit(session, "tick")
        outbox.submit(session.connection(bind_arguments={"clause": orders}), "ship", store.url, 2)
    engine.dispose()
    assert sorted(store.waiting()) == [0, 1, 2]


@pytest.mark.parametrize("store", ["postgres"], indirect=True)
def test_a_url_for_asyncpg_or_prisma_connects(store: Store) -> None:
    with closing(connector(f"{store.url}&ssl=require&pgbouncer=true")()) as connection:
        assert connection.info.get_parameters()["sslmode"] == "require"  # libpq ignores it on a Unix socket
        assert connection.execute("SELECT count(*) FROM quorate_outbox").fetchone() == (0,)


def test_invalid_outbox_calls_are_refused_with_a_reason(store: Store, outbox: Outbox) -> None:
    with closing(store.connect()) as connection:
        with pytest.raises(Refused, match="'hgih': use one of"):
            outbox.options(priority="hgih").submit(connection, "tick")
        with pytest.raises(Refused, match="cannot be sent"):
            outbox.submit(connection, "tick", object())
        with pytest.raises(Refused, match="not a supported database connection"):
            outbox.submit(store.url, "tick")
    with pytest.raises(Refused, match="takes a `Client`"):
        Outbox(AsyncClient("127.0.0.1:1"))  # type: ignore[arg-type]
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as itself:
        with pytest.raises(Refused, match="needs an open transaction"):
            outbox.submit(itself, "tick")
        itself.execute("BEGIN")
        outbox.create_table(itself)
        assert outbox.submit(itself, "tick")
