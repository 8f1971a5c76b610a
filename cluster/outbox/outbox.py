"""`Outbox`: submit tasks inside the application's own database transaction.

A row is normally written with a task key that the client has reserved. If none is available in time, the relay
(`relay.py`) assigns one before it submits the task.
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from functools import partial
from typing import Any, Concatenate, Unpack, overload

from quorate.cluster.client.client import Client, P
from quorate.cluster.client.handler_types import (
    A,
    Argument,
    B,
    C,
    ContextLast,
    ContextLater,
    D,
    Given,
    OnlyContext,
    UnverifiedHandler,
)
from quorate.cluster.client.submitting.new_tasks import (
    Arguments,
    HandlerOrName,
    SharedOptions,
    TaskOptions,
    call_task,
    new_tasks,
    reusable_options,
    submitted_call,
    with_last_signature,
)
from quorate.cluster.client.submitting.traced_submit import traced_submit
from quorate.cluster.outbox.database import database_of
from quorate.cluster.outbox.outbox_table import TABLE, OutboxRow, OutboxTable, row_of, row_values
from quorate.cluster.outbox.relay import KEYS_S, Relay
from quorate.cluster.values.errors import QuorateError, Refused
from quorate.cluster.values.similar_tasks import must_arrive_in_order
from quorate.cluster.values.task import UNIQUE_FOR_S, GuaranteeName, NewTask, Submitted, WhenDue
from quorate.executor import Context

SKIP_RESERVING_S = 5.0  # after a failed key reservation, transactions skip reserving for this long
REFUSED_MAX = 1000  # rows that `Outbox.refused` returns

_log = logging.getLogger(__name__)


class Outbox:
    """A transactional outbox: tasks are stored in your database transaction and submitted after it commits.

    ```python
    outbox = Outbox(client)

    with psycopg.connect(DSN) as connection:
        connection.execute("INSERT INTO orders ...")
        outbox.submit(connection, "ship", order_id)
    ```

    A rollback discards the task. After a commit, a `Relay` submits it, even if this process has died. A task therefore
    never starts before its data is visible, and a committed task is always submitted.

    The outbox is thread-safe and supports PostgreSQL and SQLite. Database errors propagate to the caller.

    Args:
        client: A blocking `Client`, even in an asyncio program.
        table: The name of the outbox table, which must exist (see `create_table`). Relays must use the same name.

    Raises:
        Refused: `client` is not a `Client`.
        SettingsError: The table name is invalid.
    """

    def __init__(self, client: Client, *, table: str = TABLE) -> None:
        if not isinstance(client, Client):
            raise Refused(f"Outbox(client) takes a `Client`, even in an asyncio program; got {client!r}")
        self._client = client
        self._table = OutboxTable(table)
        self._skip_reserving_until = 0.0

    @overload
    def submit(
        self, connection: Any, handler: Callable[P, Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> int | None: ...
    @overload
    def submit(
        self, connection: Any, handler: Callable[Concatenate[Context, P], Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> int | None: ...
    @overload
    def submit(self, connection: Any, handler: Callable[[*Given], Any], /, *args: *Given) -> int | None: ...
    @overload
    def submit(
        self, connection: Any, handler: ContextLast[*Given, Any], /, *args: *Given, **kwargs: Any
    ) -> int | None: ...
    @overload
    def submit(
        self,
        connection: Any,
        handler: ContextLater[Any, A, B, C, D],
        a: Argument[A] = ...,
        b: Argument[B] = ...,
        c: Argument[C] = ...,
        d: Argument[D] = ...,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> int | None: ...
    @overload
    def submit(self, connection: Any, handler: OnlyContext[Any], /) -> int | None: ...
    @overload
    def submit(
        self, connection: Any, handler: UnverifiedHandler[*Given, Any], /, *args: Any, **kwargs: Any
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
        guarantee: GuaranteeName = "",
        delay_s: float = 0.0,
        at: datetime | None = None,
        when_due: WhenDue = "run",
        expires_s: float = 0.0,
        **kwargs: Any,
    ) -> int | None: ...
    @with_last_signature  # type: ignore[misc]
    def submit(self, connection: Any, handler: HandlerOrName, /, *args: Any, **keywords: Any) -> int | None:
        """Write a task to the outbox in the connection's open transaction.

        The handler, arguments and option keywords are those of `Client.submit`.

        Args:
            connection: A `sqlite3` or psycopg connection, a SQLAlchemy `Session` or `Connection`, or
                `django.db.connection`.
            handler: A function decorated with `@handler`, or a handler's name.
            *args: The handler's positional arguments.
            **kwargs: The handler's keyword arguments.

        Returns:
            The task's key, or `None` if no node issued one within a second. In that case the task is still written, the
            relay assigns a key, and the handler can read it from `context.key`. If the `unique` value already has a
            task, only that task runs, and the returned key is cancelled, although it still works in `after`. For a
            debounced task, the result is `None`.

        Raises:
            Refused: The connection is unsupported or has no open transaction, the arguments cannot be serialized, or an
                option is invalid. Refusals by the cluster come later; see `refused`.
        """
        return self.submit_call(connection, submitted_call(handler, args, keywords))

    def options(self, **options: Unpack[TaskOptions]) -> OutboxSubmitter:
        """Return a submitter that applies task options, keeping them separate from the handler's arguments.

        ```python
        outbox.options(priority="high").submit(connection, "mail", to="a@b.example")
        ```

        Args:
            **options: The options of `Client.options`.

        Returns:
            An `OutboxSubmitter` with the methods `submit` and `submit_many`.
        """
        return OutboxSubmitter(self, reusable_options(options))

    def submit_many(
        self,
        connection: Any,
        handler: HandlerOrName,
        arguments: Iterable[Arguments],
        *,
        unique_for_s: float = UNIQUE_FOR_S,
        **options: Unpack[SharedOptions],
    ) -> list[int] | None:
        """Write one task per element of `arguments` to the outbox, all in the connection's open transaction.

        Args:
            connection: The database connection, as for `submit`.
            handler: A function decorated with `@handler`, or a handler's name.
            arguments: For each task, a sequence of positional arguments or a mapping of keyword arguments.
            unique_for_s: The deduplication window of the option `unique_scope`, in seconds.
            **options: Options for all tasks, as for `Client.submit_many`.

        Returns:
            The keys, for `Client.group`, or `None` if no node issued them in time. The tasks are written either way.
            A task that already exists in the `unique_scope` is a duplicate, as for `submit`.

        Raises:
            Refused: The connection or a task is invalid, as for `submit`.
        """
        return self._write(connection, new_tasks(handler, arguments, unique_for_s=unique_for_s, **options))

    def submit_call(self, connection: Any, task: NewTask) -> int | None:
        """Write a task that was built by `new_task` to the outbox, in the connection's open transaction.

        Args:
            connection: The database connection, as for `submit`.
            task: The task.

        Returns:
            The task's key, or `None` if no node issued one in time. The task is written either way.

        Raises:
            Refused: The connection or the task is invalid, as for `submit`.
        """
        return _only(self._write(connection, [task]))

    @property
    def table_sql(self) -> str:
        """The `CREATE TABLE` statement that `create_table` executes, for use in your own migrations.

        On the command line, use `quorate outbox sql`.
        """
        return self._table.create

    def create_table(self, connection: Any) -> None:
        """Create the outbox table if it does not exist. The caller must commit.

        Args:
            connection: The database connection, as for `submit`.
        """
        database_of(connection).execute(self._table.create, {})

    def relay(self, connect: Callable[[], Any]) -> Relay:
        """Create a relay, which submits the committed tasks. One is enough for all processes, and several are safe.

        On the command line, use `quorate outbox run`.

        Args:
            connect: A function that returns a new connection to the database.

        Returns:
            A `Relay` that has not been started. Use it in a `with` statement, or call its `start` or `run`.
        """
        return Relay(self._client, self._table, connect)

    def refused(self, connection: Any) -> list[OutboxRow]:
        """Return the oldest 1,000 tasks that the cluster has refused.

        The relay retries a refused task with exponential backoff for about 17 minutes, because applications are often
        deployed before their handlers. After that, the row's `try_ms` is `None`; call `retry` or `discard`.

        On the command line, use `quorate outbox list`.

        Args:
            connection: The database connection, as for `submit`.

        Returns:
            The rows, each with the reason in `error`.
        """
        rows = database_of(connection).execute(self._table.select_refused, {"count": REFUSED_MAX})
        return [row_of(row) for row in rows]

    def retry(self, connection: Any, ids: Iterable[str]) -> None:
        """Make the relay submit refused tasks again. The caller must commit.

        Args:
            connection: The database connection, as for `submit`.
            ids: The `id` of each row, from `refused`.
        """
        updates = [{"id": row_id, "try_ms": 0, "refusals": 0, "error": None} for row_id in ids]
        if updates:
            database_of(connection).execute(self._table.reschedule, updates)

    def discard(self, connection: Any, ids: Iterable[str]) -> None:
        """Delete tasks from the outbox. The caller must commit. A task that a relay is submitting may still run.

        Args:
            connection: The database connection, as for `submit`.
            ids: The `id` of each row, from `refused`.
        """
        deletions = [{"id": row_id} for row_id in ids]
        if deletions:
            database_of(connection).execute(self._table.delete, deletions)

    def _write(self, connection: Any, tasks: Sequence[NewTask]) -> list[int] | None:
        """Insert the tasks inside a tracing span, and return their keys as `_insert` does."""
        with traced_submit(tasks, lambda: {"quorate.outbox": self._table.name}) as traced:
            keys = self._insert(connection, traced.tasks)
            if keys is not None and len(keys) == 1:
                traced.answered([Submitted(key=keys[0])])
        return keys

    def _insert(self, connection: Any, tasks: Sequence[NewTask]) -> list[int] | None:
        """Insert one row per task. Return the keys, or None if the rows were written without new keys."""
        now_ms, random_bits = time.time() * 1000, secrets.randbits(48)
        database = database_of(connection)
        # Tasks that share an order key run in the order of their row IDs, so new IDs must follow the newest one.
        is_ordered = must_arrive_in_order(tasks)
        newest_id = (database.execute(self._table.select_newest_id, {})[0][0] or "") if is_ordered else ""
        # Validate all tasks before anything is written.
        rows = [
            row_values(task, now_ms=now_ms, index=index, random_bits=random_bits, after=newest_id)
            for index, task in enumerate(tasks)
        ]
        if not database.is_in_transaction():
            raise Refused(
                "outbox.submit needs an open transaction, but this connection has none: begin one (in Django, "
                "`with transaction.atomic()`), or turn autocommit off"
            )
        if not rows:
            return []
        without_key = [row for row in rows if not row["task_key"]]
        # Reserving keys may block. `run_blocking` makes the call without blocking the event loop of an async driver.
        has_keys = database.run_blocking(partial(self._assign_keys, without_key))
        database.execute(self._table.insert, rows)
        # The key of a debounced task is not known until the row is relayed.
        are_keys_known = has_keys and not any(task.debounce_key for task in tasks)
        return [row["task_key"] for row in rows] if are_keys_known else None

    def _assign_keys(self, rows: Sequence[dict[str, Any]]) -> bool:
        """Assign a key to each row, or return False if no node issues keys in time.

        The client reserves keys in blocks, so at most one submit in 64 waits for the cluster.
        """
        if rows and time.monotonic() < self._skip_reserving_until:
            return False
        try:
            keys = self._client.reserve(len(rows), KEYS_S)  # a short timeout: the caller's transaction is open
        except QuorateError as error:
            self._skip_reserving_until = time.monotonic() + SKIP_RESERVING_S
            _log.warning(
                "outbox: cannot reserve keys, so tasks are written without a key and the relay will assign one: %s",
                error,
            )
            return False
        for row, key in zip(rows, keys, strict=True):
            row["task_key"] = key
        return True


class OutboxSubmitter:
    """Writes tasks to the outbox with the options that were passed to `Outbox.options`."""

    def __init__(self, outbox: Outbox, options: TaskOptions) -> None:
        self._outbox = outbox
        self._options = options

    @overload
    def submit(
        self, connection: Any, handler: Callable[P, Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> int | None: ...
    @overload
    def submit(
        self, connection: Any, handler: Callable[Concatenate[Context, P], Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> int | None: ...
    @overload
    def submit(self, connection: Any, handler: Callable[[*Given], Any], /, *args: *Given) -> int | None: ...
    @overload
    def submit(
        self, connection: Any, handler: ContextLast[*Given, Any], /, *args: *Given, **kwargs: Any
    ) -> int | None: ...
    @overload
    def submit(
        self,
        connection: Any,
        handler: ContextLater[Any, A, B, C, D],
        a: Argument[A] = ...,
        b: Argument[B] = ...,
        c: Argument[C] = ...,
        d: Argument[D] = ...,
        /,
        *args: Any,
        **kwargs: Any,
    ) -> int | None: ...
    @overload
    def submit(self, connection: Any, handler: OnlyContext[Any], /) -> int | None: ...
    @overload
    def submit(
        self, connection: Any, handler: UnverifiedHandler[*Given, Any], /, *args: Any, **kwargs: Any
    ) -> int | None: ...
    @overload
    def submit(self, connection: Any, handler: str, /, *args: Any, **kwargs: Any) -> int | None: ...
    def submit(self, connection: Any, handler: HandlerOrName, /, *args: Any, **kwargs: Any) -> int | None:  # type: ignore[misc]
        """Write a task with these options. All keywords go to the handler. See `Outbox.submit`."""
        return self._outbox.submit_call(connection, call_task(handler, args, kwargs, **self._options))

    def submit_many(self, connection: Any, handler: HandlerOrName, arguments: Iterable[Arguments]) -> list[int] | None:
        """Write one task per element of `arguments`, with these options. See `Outbox.submit_many`."""
        return self._outbox.submit_many(connection, handler, arguments, **self._options)  # type: ignore[misc]


def _only(keys: list[int] | None) -> int | None:
    return None if keys is None else keys[0]
