"""The SQL statements of the check `checks.sql`, and driver-independent inspection of connections.

The handler calls `mark()`, which inserts a row with the task's key in the handler's own transaction. After a crash, the
row shows whether the transaction was committed. A *scope* is a name that separates clusters which share the table.

Every value in a statement is an integer, a validated scope or a validated table name. The statements therefore need no
placeholders, whose syntax differs between drivers. The driver matters only for detecting autocommit and SQLite, which
allows a single writer.
"""

from __future__ import annotations

import re
from typing import Any

from quorate.executor.checks.identity import require_scope
from quorate.executor.errors import HandlerError
from quorate.executor.handlers.context import Context

TABLE = "quorate_marks"
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})?\Z")


class SqlText:
    """The statements for one table and scope."""

    def __init__(self, table: str, scope: str) -> None:
        if not _NAME.match(table):
            raise HandlerError(
                f"checks.sql: {table!r} is not a valid table name; use only letters, digits and underscores"
            )
        self.table = table
        self.scope = require_scope(scope)
        self.create = (
            f"CREATE TABLE IF NOT EXISTS {table} (scope VARCHAR(64) NOT NULL, task_key BIGINT NOT NULL, attempt BIGINT NOT NULL, "
            "marked_at TIMESTAMP DEFAULT CURRENT_TIMESTAMP NOT NULL, PRIMARY KEY (scope, task_key))"
        )

    def insert(self, context: Context) -> str:
        return (
            f"INSERT INTO {self.table} (scope, task_key, attempt) "
            f"VALUES ('{self.scope}', {context.key:d}, {context.attempt:d})"
        )

    def select(self, key: int) -> str:
        return f"SELECT attempt FROM {self.table} WHERE scope = '{self.scope}' AND task_key = {key:d}"

    def duplicate_message(self, context: Context) -> str:
        """Return the message of the error `AlreadyMarked`, for a task whose row exists already."""
        return f"key {context.key} is already in {self.table}: another attempt of this task committed first"


def is_duplicate(error: BaseException) -> bool:
    """Return whether the error reports a duplicate row. Each driver has its own classes, so match them by name."""
    names = {each.__name__ for each in type(error).__mro__}
    return bool(names & {"IntegrityError", "UniqueViolationError"})


def is_sqlite(connection: Any) -> bool:
    """Return whether the connection's class, or one of its base classes, comes from an SQLite driver."""
    return any("sqlite" in each.__module__ for each in type(connection).__mro__)


def require_transaction(connection: Any) -> None:
    """Raise `HandlerError` in autocommit mode, where the key would be committed without the effect."""
    if commits_itself(connection):
        raise HandlerError(
            "mark() must run in the handler's transaction, but this connection is in autocommit mode; turn "
            "autocommit off, or begin a transaction first"
        )


def commits_itself(connection: Any) -> bool:
    """Return whether the next statement would autocommit: no transaction is open, and it would not start one."""
    is_in_transaction = getattr(connection, "is_in_transaction", None)
    if callable(is_in_transaction):  # asyncpg, which never starts a transaction implicitly
        return not is_in_transaction()
    if is_sqlite(connection):
        is_autocommit = (
            getattr(connection, "isolation_level", "") is None or getattr(connection, "autocommit", None) is True
        )
        return is_autocommit and not getattr(connection, "in_transaction", False)
    if getattr(connection, "autocommit", False) is not True:
        return False
    status = getattr(getattr(connection, "info", None), "transaction_status", 0)
    return int(status) == 0  # psycopg's IDLE: no explicit transaction is open either
