"""`Outbox`: a submit inside the application's own database transaction (shell).

    outbox = Outbox(client)

    with psycopg.connect(DSN) as connection:                # or a Session of SQLAlchemy, or django.db.connection
        connection.execute("INSERT INTO orders ..")
        outbox.submit(connection, "ship", order_id)

The task is a row of that transaction: a rollback takes it back, and after the commit a relay submits it, also when this process is dead by
then. So no task runs before its data can be read, and none is lost.
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from typing import Any, Concatenate, Unpack, overload

from quorate.cluster.client.client import Client, P
from quorate.cluster.client.new_tasks import (
    Arguments,
    HandlerOrName,
    SharedOptions,
    TaskOptions,
    call_task,
    new_tasks,
    submitted_call,
    with_last_signature,
)
from quorate.cluster.outbox.database import database_of
from quorate.cluster.outbox.outbox_table import TABLE, OutboxRow, OutboxTable, row_of, row_values
from quorate.cluster.outbox.relay import KEYS_S, Relay
from quorate.cluster.values.errors import QuorateError, Refused
from quorate.cluster.values.task import UNIQUE_FOR_S, NewTask
from quorate.executor import Context

NO_KEYS_FOR_S = 5.0  # after a draw that got no answer, transactions do not wait for the next
REFUSED_MAX = 1000

_log = logging.getLogger(__name__)


class Outbox:
    """Thread-safe. `table` must exist in the user's database: `create_table`. Whoever runs a relay must name the same."""

    def __init__(self, client: Client, *, table: str = TABLE) -> None:
        if not isinstance(client, Client):
            raise Refused(f"Outbox(client) takes a `Client`, in asynchronous programs too, and not {client!r}")
        self._client = client
        self._table = OutboxTable(table)
        self._without_keys_until = 0.0

    @overload
    def submit(
        self, connection: Any, handler: Callable[P, Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> int | None: ...
    @overload
    def submit(
        self, connection: Any, handler: Callable[Concatenate[Context, P], Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> int | None: ...
    @overload
    def submit(
        self,
        connection: Any,
        handler: str,
        /,
        *args: Any,
        kind: str = "",
        unique: str = "",
        unique_for_s: float = UNIQUE_FOR_S,
        guarantee: str = "",
        delay_s: float = 0.0,
        at: datetime | None = None,
        when_due: str = "run",
        expires_s: float = 0.0,
        **kwargs: Any,
    ) -> int | None: ...
    @with_last_signature
    def submit(self, connection: Any, handler: HandlerOrName, /, *args: Any, **keywords: Any) -> int | None:
        """As `Client.submit`, in the open transaction of `connection`. -> the key of the task, for `client.status(key)` and the like.

        None: no node gave a key within a second. The task is written all the same, and runs under a key that the relay draws; its handler
        finds it in `context.key`. Of a `unique` value that has a task already, that one runs, and the key given here stands for nothing.

        Raises `Refused` for a task that can never run, and for a connection without a transaction; what the database raises passes through.
        """
        return _only(self._write(connection, [submitted_call(handler, args, keywords)]))

    def options(self, **options: Unpack[TaskOptions]) -> OutboxSubmitter:
        """For options apart from arguments: `outbox.options(priority="high").submit(connection, "mail", to="a@b.example")`."""
        return OutboxSubmitter(self, options)

    def submit_many(
        self, connection: Any, handler: HandlerOrName, arguments: Iterable[Arguments], **options: Unpack[SharedOptions]
    ) -> list[int] | None:
        """One task per element, all in this transaction. -> their keys, for `client.group(keys)`; None: no node gave some."""
        return self._write(connection, new_tasks(handler, arguments, **options))

    @property
    def table_sql(self) -> str:
        """For migrations: the statement that `create_table` executes."""
        return self._table.create

    def create_table(self, connection: Any) -> None:
        """If it is missing; in the transaction of `connection`, which you commit."""
        database_of(connection).execute(self._table.create, {})

    def relay(self, connect: Callable[[], Any]) -> Relay:
        """What submits the committed tasks, on a thread of its own: `with outbox.relay(connect): ..`, or `start` and `stop`.

        `connect()` gives a new connection to the database. One relay is enough for all processes; several do not hurt.
        """
        return Relay(self._client, self._table, connect)

    def refused(self, connection: Any) -> list[OutboxRow]:
        """Tasks that the cluster refused, the oldest 1000, with the `error`. Those with a `try_ms` are tried again by themselves."""
        rows = database_of(connection).execute(self._table.refused, {"count": REFUSED_MAX})
        return [row_of(row) for row in rows]

    def retry(self, connection: Any, ids: Iterable[str]) -> None:
        """Refused ones are submitted again after your commit."""
        again = [{"id": one, "try_ms": 0, "refusals": 0, "error": None} for one in ids]
        if again:
            database_of(connection).execute(self._table.keep, again)

    def discard(self, connection: Any, ids: Iterable[str]) -> None:
        """Tasks that are not to run after all; one that a relay has in hand may."""
        gone = [{"id": one} for one in ids]
        if gone:
            database_of(connection).execute(self._table.delete, gone)

    def _write(self, connection: Any, tasks: Sequence[NewTask]) -> list[int] | None:
        now_ms, chance = time.time() * 1000, secrets.randbits(48)
        rows = [
            row_values(task, now_ms=now_ms, place=place, chance=chance) for place, task in enumerate(tasks)
        ]  # what is wrong with them is said before anything is written
        database = database_of(connection)
        if not database.is_in_transaction():
            raise Refused(
                "outbox.submit belongs into the transaction of your data, and none is open on this connection: "
                "begin one (Django: `with transaction.atomic()`), or switch autocommit off"
            )
        if not rows:
            return []
        has_keys = self._draw([row for row in rows if not row["task_key"]])
        database.execute(self._table.insert, rows)
        return [row["task_key"] for row in rows] if has_keys else None

    def _draw(self, rows: Sequence[dict[str, Any]]) -> bool:
        """Writes a key into each. False: no node gives some now. The client draws them in blocks, so that one submit in 64 or fewer waits
        for the cluster."""
        if rows and time.monotonic() < self._without_keys_until:
            return False
        try:
            keys = self._client.reserve(len(rows), KEYS_S)  # the user's transaction waits no longer
        except QuorateError as error:
            self._without_keys_until = time.monotonic() + NO_KEYS_FOR_S
            _log.warning("outbox: tasks are written without a key, the relay will draw one: %s", error)
            return False
        for row, key in zip(rows, keys, strict=True):
            row["task_key"] = key
        return True


class OutboxSubmitter:
    """Made by `Outbox.options`."""

    def __init__(self, outbox: Outbox, options: TaskOptions) -> None:
        self._outbox, self._options = outbox, options

    @overload
    def submit(
        self, connection: Any, handler: Callable[P, Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> int | None: ...
    @overload
    def submit(
        self, connection: Any, handler: Callable[Concatenate[Context, P], Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> int | None: ...
    @overload
    def submit(self, connection: Any, handler: str, /, *args: Any, **kwargs: Any) -> int | None: ...
    def submit(self, connection: Any, handler: HandlerOrName, /, *args: Any, **kwargs: Any) -> int | None:
        task = call_task(handler, args, kwargs, **self._options)
        return _only(self._outbox._write(connection, [task]))

    def submit_many(self, connection: Any, handler: HandlerOrName, arguments: Iterable[Arguments]) -> list[int] | None:
        return self._outbox.submit_many(connection, handler, arguments, **self._options)  # type: ignore[misc]


def _only(keys: list[int] | None) -> int | None:
    return None if keys is None else keys[0]
