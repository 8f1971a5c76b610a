"""`checks.async_sql`: the asynchronous version of `checks.sql`.

This check inserts the task's key in the same transaction as the handler's writes. The row therefore proves the effect,
and its primary key keeps a second attempt from committing.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

from quorate.executor.checks.sql_check import read_row
from quorate.executor.checks.sql_text import TABLE, SqlText, is_duplicate, is_sqlite, require_transaction
from quorate.executor.checks.unknown_answer import unknown
from quorate.executor.errors import AlreadyMarked
from quorate.executor.handlers.context import Context
from quorate.executor.values.task import CheckResult


class AsyncSqlCheck:
    """The asynchronous version of `checks.sql`, for psycopg, asyncpg and aiosqlite.

    Both versions use the same table and rows, so a handler can switch between them.

    Args:
        connect: Function that returns an awaitable of a new connection, such as
            `lambda: psycopg.AsyncConnection.connect(DSN)`.
        table: Name of the table that stores the keys, optionally with a schema. It is created if it is missing.
        scope: Name that separates clusters which share the table: up to 64 letters, digits, dots and underscores.

    Raises:
        HandlerError: `table` or `scope` is invalid.
    """

    is_fencing = True
    settle_s = 0.0  # a fencing check need not wait for a late effect before it is called

    def __init__(self, connect: Callable[[], Any], *, table: str = TABLE, scope: str = "") -> None:
        self._connect = connect
        self._sql = SqlText(table, scope)
        self._is_prepared = False

    def __repr__(self) -> str:
        return f"checks.async_sql(table={self._sql.table!r}, scope={self._sql.scope!r})"

    @asynccontextmanager
    async def transaction(self, context: Context) -> AsyncIterator[Any]:
        """Open a connection and a transaction in which the task key is already inserted.

        The transaction is committed when the `async with` block ends, or rolled back if the block raises. The
        connection is then closed.

        Args:
            context: The context of the task.

        Yields:
            The connection.

        Raises:
            AlreadyMarked: Another attempt has already committed. Let the exception propagate.
            HandlerError: The connection is an aiosqlite connection in autocommit mode.
        """
        async with self._connection() as connection:
            begin = getattr(connection, "transaction", None)
            if begin is not None:  # psycopg and asyncpg
                async with begin():
                    await self.mark(connection, context)
                    yield connection
                return
            try:
                await self.mark(connection, context)
                yield connection
                await connection.commit()
            except BaseException:
                with suppress(Exception):  # do not hide the original exception
                    await connection.rollback()
                raise

    async def mark(self, connection: Any, context: Context) -> None:
        """Insert the task key in your own transaction, which you then commit together with your writes.

        Args:
            connection: The handler's asynchronous connection.
            context: The context of the task.

        Raises:
            AlreadyMarked: Another attempt has already committed. Let the exception propagate, so that your transaction
                is rolled back.
            HandlerError: The connection is in autocommit mode and has no open transaction.
        """
        require_transaction(connection)
        # SQLite allows one writer, so a second connection would wait for this transaction. Create the table in this
        # transaction instead, and do so every time, because a rollback undoes it.
        if is_sqlite(connection):
            await connection.execute(self._sql.create)
        elif not self._is_prepared:
            await self.prepare()
        try:
            await connection.execute(self._sql.insert(context))
        except Exception as error:
            if is_duplicate(error):
                raise AlreadyMarked(self._sql.duplicate_message(context)) from error
            raise

    async def prepare(self) -> None:
        """Create the table if it is missing. This happens automatically on first use. Driver errors propagate."""
        async with self._connection() as connection:
            await self._prepare(connection)

    async def _prepare(self, connection: Any) -> None:
        try:
            await connection.execute(self._sql.create)
            await _commit(connection)
        except Exception:  # another process may have just created it, or we may lack the privilege
            await _rollback(connection)
            await _first_row(connection, self._sql.select(0))  # raises if the table is really missing
            await _rollback(connection)
        self._is_prepared = True

    async def __call__(self, context: Context, /, *args: object, **kwargs: object) -> CheckResult:
        """Look up the task key in the table.

        Args:
            context: The context of the task.
            *args: Ignored.
            **kwargs: Ignored.

        Returns:
            Done if the row exists, not done if it does not, and unknown after any database error.
        """
        try:
            async with self._connection() as connection:
                await self._prepare(connection)
                row = await _first_row(connection, self._sql.select(context.key))
        except Exception as error:
            return unknown(f"the table {self._sql.table} could not be queried", error)
        return read_row(row, self._sql)

    @asynccontextmanager
    async def _connection(self) -> AsyncIterator[Any]:
        connection = await self._connect()
        try:
            yield connection
        finally:
            await connection.close()


async def _first_row(connection: Any, statement: str) -> Any:
    fetch = getattr(connection, "fetchrow", None)
    if fetch is not None:  # asyncpg has no cursors outside of transactions
        return await fetch(statement)
    cursor = await connection.execute(statement)
    return await cursor.fetchone()


async def _commit(connection: Any) -> None:
    if hasattr(connection, "commit"):  # asyncpg outside of a transaction commits each statement
        await connection.commit()


async def _rollback(connection: Any) -> None:
    if hasattr(connection, "rollback"):
        await connection.rollback()
