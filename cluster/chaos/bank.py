"""The accounts of a run, and the transfers between them: an SQLite file, or tables on a PostgreSQL server that the user names (shell).

On a server they stand in a schema of their own, which goes when the run is over. An *address* is what `connect` takes: workers find it in
their environment. Statements are plain enough for both, with numbers written into them, as each driver has its own marks for parameters.
"""

from __future__ import annotations

import re
import secrets
import sqlite3
from collections.abc import Generator, Iterable
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from quorate.cluster.chaos.history import Transfer
from quorate.cluster.values.errors import SettingsError, Unavailable

ACCOUNTS = 10
OPENING_CENTS = 100_000
BUSY_S = 30  # a paused worker may hold a lock
CONNECT_S = 10
SCHEMES = ("postgresql://", "postgres://")
TABLES = (
    "CREATE TABLE accounts (account INTEGER PRIMARY KEY, cents BIGINT NOT NULL)",
    "CREATE TABLE transfers (number BIGINT, key BIGINT, at_s DOUBLE PRECISION, source INTEGER, target INTEGER, cents BIGINT)",
)


def connect(address: str) -> Any:
    """A DB-API connection of the caller's."""
    if address.startswith("file:"):
        return sqlite3.connect(address, uri=True, timeout=BUSY_S)
    return _psycopg().connect(address)


def sqlite_address(path: Path) -> str:
    """mode=rw: a file that is not there is an error, and no new, empty data base that says "not done"."""
    return f"{path.as_uri()}?mode=rw"


@contextmanager
def open_bank(path: Path, database: str) -> Generator[str, None, None]:
    """The address of new accounts: in the file `path`, or on the server of the URL `database`. Raises `SettingsError`."""
    if not database:
        make_file(path)
        yield sqlite_address(path)
        return
    psycopg, schema = _psycopg(), f"quorate_chaos_{secrets.token_hex(4)}"
    address = _address_of(database, schema)
    try:
        with psycopg.connect(address) as connection:
            connection.execute(f"CREATE SCHEMA {schema}")
            _fill(connection, [(account, OPENING_CENTS) for account in range(ACCOUNTS)], [])
    except psycopg.Error as error:
        raise SettingsError(f"--database {shown(database)} cannot be used: {_words(error)}") from None
    try:
        yield address
    finally:
        _remove(address, schema)


def _address_of(database: str, schema: str) -> str:
    """Raises `SettingsError`, without a word of what was given: a password may stand in it."""
    psycopg = _psycopg()
    try:
        if not database.startswith(SCHEMES):
            raise ValueError
        given = {"connect_timeout": CONNECT_S} | psycopg.conninfo.conninfo_to_dict(database)
    except (ValueError, psycopg.Error):
        raise SettingsError("--database is not a PostgreSQL URL: use the form postgresql://user@host/name") from None
    options = f"{given.pop('options', '')} -c search_path={schema} -c lock_timeout={BUSY_S}s"
    return str(psycopg.conninfo.make_conninfo(**given, options=options.strip()))


def _remove(address: str, schema: str) -> None:
    psycopg = _psycopg()
    try:
        with psycopg.connect(address) as connection:
            connection.execute(f"DROP SCHEMA {schema} CASCADE")
    except psycopg.Error as error:
        raise Unavailable(
            f"the test schema {schema} could not be dropped, so drop it manually: {_words(error)}"
        ) from None


def make_file(path: Path, balances: dict[int, int] | None = None, transfers: Iterable[Transfer] = ()) -> None:
    """A new SQLite file with these accounts. Default: as they are at the start."""
    rows = dict.fromkeys(range(ACCOUNTS), OPENING_CENTS) if balances is None else balances
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA journal_mode=WAL")
        _fill(connection, rows.items(), transfers)
        connection.commit()


def _fill(connection: Any, balances: Iterable[tuple[int, int]], transfers: Iterable[Transfer]) -> None:
    for table in TABLES:
        connection.execute(table)
    for account, cents in balances:
        connection.execute(f"INSERT INTO accounts VALUES ({account}, {cents})")
    for one in transfers:
        _insert(connection, one)


def transfer(connection: Any, one: Transfer) -> None:
    """In the transaction of the connection. Both accounts are locked in one order, whichever way the money goes. The table of transfers has
    no unique column: a second one would be seen."""
    _insert(connection, one)
    for account, cents in sorted([(one.source, -one.cents), (one.target, one.cents)]):
        connection.execute(f"UPDATE accounts SET cents = cents + {cents} WHERE account = {account}")


def _insert(connection: Any, one: Transfer) -> None:
    row = f"{one.number}, {one.key}, {one.at_s!r}, {one.source}, {one.target}, {one.cents}"
    connection.execute(f"INSERT INTO transfers VALUES ({row})")


def read_bank(address: str) -> tuple[dict[int, int], list[Transfer]]:
    """Balances and transfers, when nobody writes any more. Raises `Unavailable`."""
    try:
        with closing(connect(address)) as connection:
            balances = dict(connection.execute("SELECT account, cents FROM accounts").fetchall())
            rows = connection.execute("SELECT number, key, at_s, source, target, cents FROM transfers ORDER BY at_s")
            names = ("number", "key", "at_s", "source", "target", "cents")
            return balances, [Transfer(**dict(zip(names, row, strict=True))) for row in rows.fetchall()]
    except Exception as error:  # of either driver
        raise Unavailable(f"the test accounts could not be read: {_words(error)}") from error


def shown(url: str) -> str:
    """The URL without a password."""
    return re.sub(r"(//[^:/@]*):[^/]*@|[?&]\w*password=[^&#]*", lambda found: f"{found[1]}@" if found[1] else "", url)


def _words(error: Exception) -> str:
    return " ".join(str(error).split())


def _psycopg() -> Any:
    try:
        import psycopg
    except ImportError:
        raise SettingsError("--database needs the psycopg driver: pip install 'psycopg[binary]'") from None
    return psycopg
