"""One interface to the database connections of different libraries, for the transactional outbox.

DB-API connections (sqlite3, psycopg), SQLAlchemy's Session and Connection, and `django.db.connection` differ in how
they execute statements and start transactions. The adapters import none of these libraries, because the caller already
has. Database errors propagate unchanged, because they concern the caller's transaction.
"""

from __future__ import annotations

import asyncio
import inspect
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol, TypeVar
from urllib.parse import quote

from quorate.cluster.outbox.postgres_url import libpq_url
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.executor.internal_api import commits_itself, is_sqlite

Values = Mapping[str, Any]
T = TypeVar("T")
CONNECT_S = 5
TCP_TIMEOUT_MS = 30_000  # detects a network failure, even during a statement
_PLACEHOLDER = re.compile(r":(\w+)")
_ASYNCHRONOUS = (
    "{} is asynchronous: with SQLAlchemy, use `await {}.run_sync(outbox.submit, ...)`; "
    "with other drivers, use a blocking connection"
)


class Database(Protocol):
    """A connection. `execute` binds one or many sets of named values, and returns the resulting rows, if any."""

    is_sqlite: bool

    def execute(self, statement: str, values: Values | Sequence[Values]) -> list[tuple[Any, ...]]: ...
    def is_in_transaction(self) -> bool:
        """Return whether a transaction is open, or the next statement will start one."""

    def run_blocking(self, call: Callable[[], T]) -> T:
        """Return the result of a blocking call, without blocking the event loop of an asynchronous driver."""

    def commit(self) -> None: ...
    def rollback(self) -> None: ...
    def close(self) -> None: ...


def database_of(connection: Any) -> Database:
    """Wrap a connection. Raises `Refused` if it is unsupported or asynchronous."""
    kind = f"{type(connection).__module__}.{type(connection).__qualname__}"
    if hasattr(connection, "run_sync") or inspect.iscoroutinefunction(getattr(connection, "commit", None)):
        is_scoped = hasattr(connection, "registry")  # an `async_scoped_session` has no `run_sync`, but its session has
        raise Refused(_ASYNCHRONOUS.format(kind, "session()" if is_scoped else "session"))
    if hasattr(connection, "in_atomic_block"):
        return _Django(connection)
    if hasattr(connection, "get_bind") or hasattr(connection, "exec_driver_sql"):
        return _SqlAlchemy(connection)
    if callable(getattr(connection, "cursor", None)) and callable(getattr(connection, "commit", None)):
        return _DbApi(connection)
    raise Refused(
        f"{kind} is not a supported database connection: pass a sqlite3 or psycopg connection, a SQLAlchemy "
        "Session or Connection, or django.db.connection"
    )


def connector(url: str) -> Callable[[], Any]:
    """Return a function that connects to a SQLite or PostgreSQL URL, for CLI commands. Raises `SettingsError`."""
    scheme, colon, rest = url.partition("://")
    match scheme.partition("+")[0]:  # SQLAlchemy's URLs name the driver too
        case "sqlite" if rest.startswith("/"):
            import sqlite3

            path = quote(rest[1:].partition("?")[0])
            return lambda: sqlite3.connect(f"file:{path}?mode=rw", uri=True, timeout=CONNECT_S)
        case "postgresql" | "postgres":
            try:
                import psycopg
            except ImportError:
                raise SettingsError("the PostgreSQL driver is missing: pip install 'psycopg[binary]'") from None
            known_parameters = {option.keyword.decode() for option in psycopg.pq.Conninfo.get_defaults()}
            converted = libpq_url(rest, known_parameters)
            # No prepared statements: a pooler such as PgBouncer may use another connection for the next transaction.
            return lambda: psycopg.connect(
                converted, connect_timeout=CONNECT_S, tcp_user_timeout=TCP_TIMEOUT_MS, prepare_threshold=None
            )
        case _:
            shown = f"{scheme[:20]}://.." if colon else repr(url[:20])  # the rest may hold a password
            raise SettingsError(
                f"{shown} is not a supported database URL: use sqlite:///shop.db or postgresql://user@host/shop"
            )


def describe_error(error: Exception, table: str) -> str:
    """Describe a database error in one line, with a hint if the table is missing."""
    text = str(error).strip().partition("\n")[0]
    is_missing = table in text and ("no such table" in text or "does not exist" in text)
    hint = (
        "; create it with outbox.create_table(connection), or in Django with `manage.py migrate`" if is_missing else ""
    )
    return f"{type(error).__name__}: {text}{hint}"


class _Cursors:
    """Base class of the adapters for DB-API and Django connections."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self.commit = connection.commit
        self.rollback = connection.rollback
        self.close = connection.close

    def run_blocking(self, call: Callable[[], T]) -> T:
        return call()

    def _execute(self, statement: str, values: Values | Sequence[Values]) -> list[tuple[Any, ...]]:
        cursor = self._connection.cursor()
        try:
            if isinstance(values, Mapping):
                cursor.execute(statement, values)
            else:
                cursor.executemany(statement, values)
            return [_as_tuple(row) for row in cursor.fetchall()] if cursor.description else []
        finally:
            cursor.close()


class _DbApi(_Cursors):
    """The adapter for a sqlite3 or psycopg connection."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self.is_sqlite = is_sqlite(connection)

    def execute(self, statement: str, values: Values | Sequence[Values]) -> list[tuple[Any, ...]]:
        return self._execute(statement if self.is_sqlite else _to_pyformat(statement), values)

    def is_in_transaction(self) -> bool:
        return not commits_itself(self._connection)


class _Django(_Cursors):
    """The adapter for `django.db.connection`, which takes `%(name)s` placeholders even for SQLite."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self.is_sqlite = connection.vendor == "sqlite"

    def execute(self, statement: str, values: Values | Sequence[Values]) -> list[tuple[Any, ...]]:
        return self._execute(_to_pyformat(statement), values)

    def is_in_transaction(self) -> bool:
        return bool(self._connection.in_atomic_block or not self._connection.get_autocommit())


class _SqlAlchemy:
    """The adapter for a SQLAlchemy Session or Connection."""

    def __init__(self, session_or_connection: Any) -> None:
        self._wrapped = session_or_connection
        self.is_sqlite = self._connection().dialect.name == "sqlite"
        self.commit = session_or_connection.commit
        self.rollback = session_or_connection.rollback
        self.close = session_or_connection.close

    def _connection(self) -> Any:
        """Return the Connection, which for a Session is that of its current transaction."""
        if not hasattr(self._wrapped, "get_bind"):
            return self._wrapped
        try:
            return self._wrapped.connection()
        except sys.modules["sqlalchemy.exc"].UnboundExecutionError:
            return self._wrapped.connection(bind_arguments={"bind": _only_bind(self._wrapped)})

    def execute(self, statement: str, values: Values | Sequence[Values]) -> list[tuple[Any, ...]]:
        result = self._connection().execute(sys.modules["sqlalchemy"].text(statement), values)
        return [tuple(row) for row in result] if result.returns_rows else []

    def is_in_transaction(self) -> bool:
        return not commits_itself(self._connection().connection.dbapi_connection)

    def run_blocking(self, call: Callable[[], T]) -> T:
        connection = self._connection()
        if not connection.dialect.is_async:
            return call()
        # The caller is inside SQLAlchemy's `run_sync`, on the event loop's thread. `run_async` suspends the caller, so
        # the loop keeps running while another thread makes the call.
        result: T = connection.connection.dbapi_connection.run_async(lambda _: asyncio.to_thread(call))
        return result


def _only_bind(session: Any) -> Any:
    """Return the engine of a `Session(binds=...)`. Raises `Refused` unless all its tables use the same engine."""
    session = session() if hasattr(session, "registry") else session  # a `scoped_session`
    binds = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})  # private before SQLAlchemy 2.1
    engines = set(binds.values())
    if len(engines) != 1:
        raise Refused(
            f"this session is bound to {len(engines)} engines, so the database of the outbox is unknown: pass "
            'session.connection(bind_arguments={"mapper": Order}), where Order is a model that the transaction changes'
        )
    return engines.pop()


def _to_pyformat(statement: str) -> str:
    """Convert `:name` placeholders to `%(name)s`."""
    return _PLACEHOLDER.sub(r"%(\1)s", statement)


def _as_tuple(row: Any) -> tuple[Any, ...]:
    """Return a row as a tuple, even if the connection is configured to return mappings."""
    return tuple(row.values()) if isinstance(row, Mapping) else tuple(row)
