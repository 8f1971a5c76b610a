"""Stores the accounts and transfers of a chaos run, in an SQLite file or on the user's PostgreSQL server.

The run's exactly-once tasks transfer money between these accounts, so a lost or repeated task shows in the tables. A
transfer's `number` is the sequence number of its submit, and `key` is its task's ID.

On a server, the tables are in a temporary schema that is dropped after the run. An *address* is an SQLite URI or a
PostgreSQL connection string; workers read it from their environment. Numbers are formatted into the SQL because the two
drivers use different parameter placeholders.
"""

from __future__ import annotations

import re
import secrets
import sqlite3
from collections.abc import Generator, Iterable
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from quorate.cluster.chaos.checking.history import Transfer
from quorate.cluster.values.errors import SettingsError, Unavailable

ACCOUNTS = 10
OPENING_CENTS = 100_000
LOCK_TIMEOUT_S = 30  # a paused worker may hold a lock
CONNECT_TIMEOUT_S = 10
SCHEMES = ("postgresql://", "postgres://")
TABLES = (
    "CREATE TABLE accounts (account INTEGER PRIMARY KEY, cents BIGINT NOT NULL)",
    "CREATE TABLE transfers (number BIGINT, key BIGINT, at_s DOUBLE PRECISION, source INTEGER, target INTEGER, cents BIGINT)",
)


def connect(address: str) -> Any:
    """Open a DB-API connection, which the caller must close."""
    if address.startswith("file:"):
        return sqlite3.connect(address, uri=True, timeout=LOCK_TIMEOUT_S)
    return _psycopg().connect(address)


def sqlite_address(path: Path) -> str:
    """Return the address of an existing file.

    Without `mode=rw`, a missing file would become an empty database, and completed transfers would seem to be missing.
    """
    return f"{path.as_uri()}?mode=rw"


@contextmanager
def open_bank(path: Path, database: str) -> Generator[str, None, None]:
    """Create the accounts and yield their address. Raises `SettingsError`.

    `database` is the URL of a PostgreSQL server. If it is empty, the accounts are stored in the SQLite file `path`.
    """
    if not database:
        create_sqlite_bank(path)
        yield sqlite_address(path)
        return
    psycopg, schema = _psycopg(), f"quorate_chaos_{secrets.token_hex(4)}"
    address = _address_of(database, schema)
    try:
        with psycopg.connect(address) as connection:
            connection.execute(f"CREATE SCHEMA {schema}")
            _create_tables(connection, [(account, OPENING_CENTS) for account in range(ACCOUNTS)], [])
    except psycopg.Error as error:
        raise SettingsError(f"--database {without_password(database)} cannot be used: {_one_line(error)}") from None
    try:
        yield address
    finally:
        _drop_schema(address, schema)


def _address_of(database: str, schema: str) -> str:
    """Return the address of `schema`. Raises `SettingsError`, which omits the URL as it may contain a password."""
    psycopg = _psycopg()
    try:
        if not database.startswith(SCHEMES):
            raise ValueError
        parameters = {"connect_timeout": CONNECT_TIMEOUT_S} | psycopg.conninfo.conninfo_to_dict(database)
    except (ValueError, psycopg.Error):
        raise SettingsError("--database is not a PostgreSQL URL: use the form postgresql://user@host/name") from None
    options = f"{parameters.pop('options', '')} -c search_path={schema} -c lock_timeout={LOCK_TIMEOUT_S}s"
    return str(psycopg.conninfo.make_conninfo(**parameters, options=options.strip()))


def _drop_schema(address: str, schema: str) -> None:
    psycopg = _psycopg()
    try:
        with psycopg.connect(address) as connection:
            connection.execute(f"DROP SCHEMA {schema} CASCADE")
    except psycopg.Error as error:
        raise Unavailable(
            f"the test schema {schema} could not be dropped, so drop it manually: {_one_line(error)}"
        ) from None


def create_sqlite_bank(path: Path, balances: dict[int, int] | None = None, transfers: Iterable[Transfer] = ()) -> None:
    """Create an SQLite file with these balances and transfers. By default all accounts have their opening balance."""
    rows = dict.fromkeys(range(ACCOUNTS), OPENING_CENTS) if balances is None else balances
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA journal_mode=WAL")
        _create_tables(connection, rows.items(), transfers)
        connection.commit()


def _create_tables(connection: Any, balances: Iterable[tuple[int, int]], transfers: Iterable[Transfer]) -> None:
    for table in TABLES:
        connection.execute(table)
    for account, cents in balances:
        connection.execute(f"INSERT INTO accounts VALUES ({account}, {cents})")
    for payment in transfers:
        _insert(connection, payment)


def transfer(connection: Any, payment: Transfer) -> None:
    """Perform a transfer in the connection's current transaction.

    Accounts are locked in ascending order to avoid deadlocks. The table of transfers has no unique column, so that a
    duplicate transfer is recorded and can be detected.
    """
    _insert(connection, payment)
    for account, cents in sorted([(payment.source, -payment.cents), (payment.target, payment.cents)]):
        connection.execute(f"UPDATE accounts SET cents = cents + {cents} WHERE account = {account}")


def _insert(connection: Any, payment: Transfer) -> None:
    row = f"{payment.number}, {payment.key}, {payment.at_s!r}, {payment.source}, {payment.target}, {payment.cents}"
    connection.execute(f"INSERT INTO transfers VALUES ({row})")


def read_bank(address: str) -> tuple[dict[int, int], list[Transfer]]:
    """Return the balances and transfers. Call it after all writers have stopped. Raises `Unavailable`."""
    try:
        with closing(connect(address)) as connection:
            balances = dict(connection.execute("SELECT account, cents FROM accounts").fetchall())
            rows = connection.execute("SELECT number, key, at_s, source, target, cents FROM transfers ORDER BY at_s")
            names = ("number", "key", "at_s", "source", "target", "cents")
            return balances, [Transfer(**dict(zip(names, row, strict=True))) for row in rows.fetchall()]
    except Exception as error:  # the two drivers share no exception class
        raise Unavailable(f"the test accounts could not be read: {_one_line(error)}") from error


def without_password(url: str) -> str:
    """Return the URL without its password."""
    # The first alternative matches `//user:password@`, and the second a query parameter such as `?password=...`.
    return re.sub(r"(//[^:/@]*):[^/]*@|[?&]\w*password=[^&#]*", lambda match: f"{match[1]}@" if match[1] else "", url)


def _one_line(error: Exception) -> str:
    return " ".join(str(error).split())


def _psycopg() -> Any:
    try:
        import psycopg
    except ImportError:
        raise SettingsError("--database needs the psycopg driver: pip install 'psycopg[binary]'") from None
    return psycopg
