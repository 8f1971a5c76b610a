"""`checks.sql`: a fencing check that inserts the task's key in the same transaction as its effect.

The row and the effect are committed together or not at all, so the row proves the effect. The database also rejects a
second attempt, because the key is unique. Any DB-API driver works.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

from quorate.executor.checks.sql_text import TABLE, SqlText, is_duplicate, is_sqlite, require_transaction
from quorate.executor.checks.unknown_answer import unknown
from quorate.executor.errors import AlreadyMarked
from quorate.executor.handlers.context import Context
from quorate.executor.values.task import Answer, CheckResult


class SqlCheck:
    """A fencing check that records the task key in the same database transaction as the handler's writes.

    The key is unique in its table, so only one attempt can commit, however late another one arrives.

    ```python
    paid = checks.sql(lambda: psycopg.connect(DSN))

    @handler(guarantee="exactly-once", check=paid)
    def pay(order, cents, context):
        with paid.transaction(context) as connection:
            connection.execute("INSERT INTO payments VALUES (%s, %s)", (order, cents))
    ```

    Args:
        connect: Function that returns a new DB-API connection to the database that the handler writes to. Set a
            connection timeout and a statement timeout on it.
        table: Name of the table that stores the keys, optionally with a schema. It is created if it is missing.
        scope: Name that separates clusters which share the table: up to 64 letters, digits, dots and underscores.

    Raises:
        HandlerError: `table` or `scope` is invalid.
    """

    is_fencing = True
    settle_s = 0.0  # no wait for a late effect before checking, because the database rejects a duplicate

    def __init__(self, connect: Callable[[], Any], *, table: str = TABLE, scope: str = "") -> None:
        self._connect = connect
        self._sql = SqlText(table, scope)
        self._is_prepared = False

    def __repr__(self) -> str:
        return f"checks.sql(table={self._sql.table!r}, scope={self._sql.scope!r})"

    @contextmanager
    def transaction(self, context: Context) -> Iterator[Any]:
        """Open a connection and a transaction in which the task key is already inserted.

        The transaction is committed when the `with` block ends, or rolled back if the block raises. The connection is
        then closed.

        Args:
            context: The context of the task.

        Yields:
            The connection.

        Raises:
            AlreadyMarked: Another attempt has already committed. Let the exception propagate.
            HandlerError: The connection is in autocommit mode.
        """
        with closing(self._connect()) as connection:
            try:
                self.mark(connection, context)
                yield connection
                connection.commit()
            except BaseException:
                # A lost connection has already rolled back. Do not hide the original exception.
                with suppress(Exception):
                    connection.rollback()
                raise

    def mark(self, connection: Any, context: Context) -> None:
        """Insert the task key in your own transaction, which you then commit together with your writes.

        The call blocks while another attempt has an open transaction with the same key.

        Args:
            connection: The handler's DB-API connection.
            context: The context of the task.

        Raises:
            AlreadyMarked: Another attempt has already committed. Let the exception propagate, so that your transaction
                is rolled back.
            HandlerError: The connection is in autocommit mode and has no open transaction.
        """
        require_transaction(connection)
        if is_sqlite(connection):
            # SQLite allows one writer, so a second connection would wait for this transaction. Create the table in this
            # transaction instead, and do so every time, because a rollback undoes it.
            _execute(connection, self._sql.create)
        elif not self._is_prepared:
            self.prepare()
        try:
            _execute(connection, self._sql.insert(context))
        except Exception as error:
            if is_duplicate(error):
                raise AlreadyMarked(self._sql.duplicate_message(context)) from error
            raise

    def prepare(self) -> None:
        """Create the table if it is missing. Errors of the database driver propagate.

        This happens automatically on first use. Call it yourself, for example in a migration, if the handler's database
        user cannot create tables.
        """
        with closing(self._connect()) as connection:
            self._prepare(connection)

    def _prepare(self, connection: Any) -> None:
        try:
            _execute(connection, self._sql.create)
            connection.commit()
        except Exception:  # another process may have just created it, or we may lack the privilege
            connection.rollback()
            _execute(connection, self._sql.select(0))  # any key will do; raises if the table is really missing
            connection.rollback()
        self._is_prepared = True

    def __call__(self, context: Context, /, *args: object, **kwargs: object) -> CheckResult:
        """Look up the task key in the table.

        Args:
            context: The context of the task.
            *args: Ignored.
            **kwargs: Ignored.

        Returns:
            Done if the row exists, not done if it does not, and unknown after any database error.
        """
        try:  # each driver has its own exception classes
            with closing(self._connect()) as connection:
                self._prepare(connection)
                row = _execute(connection, self._sql.select(context.key)).fetchone()
        except Exception as error:
            return unknown(f"the table {self._sql.table} could not be queried", error)
        return read_row(row, self._sql)


def read_row(row: Any, text: SqlText) -> CheckResult:
    """Convert the result of the `SqlText.select` query to an answer."""
    if row is None:
        return CheckResult(Answer.NOT_DONE, f"no row in {text.table}")
    return CheckResult(Answer.DONE, f"written to {text.table} by attempt {row[0]}")


def _execute(connection: Any, statement: str) -> Any:
    cursor = connection.cursor()
    cursor.execute(statement)
    return cursor
