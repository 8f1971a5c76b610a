"""Tests of the bank accounts that `quorate chaos` uses as its exactly-once workload, in SQLite and PostgreSQL."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import psycopg
import pytest

from quorate.cluster.chaos.checking.history import Transfer
from quorate.cluster.chaos.load.bank import connect, open_bank, read_bank, transfer, without_password
from quorate.cluster.values.errors import SettingsError
from tests.integration.checks.conftest import postgres_server  # noqa: F401
from tests.integration.checks.postgres_server import PostgresServer


@pytest.fixture(params=["file", "postgres"])
def database(request: pytest.FixtureRequest) -> str:
    """Return the database URL, or an empty string for SQLite."""
    if request.param == "file":
        return ""
    server: PostgresServer = request.getfixturevalue("postgres_server")
    return f"postgresql://quorate@/postgres?host={server.folder}"


def schemas(database: str) -> list[tuple[str]]:
    with psycopg.connect(database) as connection:
        return connection.execute("SELECT nspname FROM pg_namespace WHERE nspname LIKE 'quorate_chaos%'").fetchall()


def test_only_committed_transfers_count_and_the_tables_are_dropped(database: str, tmp_path: Path) -> None:
    done = Transfer(number=1, key=1 << 40, at_s=12.5, source=7, target=2, cents=30)
    with open_bank(tmp_path / "accounts.sqlite", database) as bank:
        with closing(connect(bank)) as connection:
            transfer(connection, done)
            connection.commit()
            transfer(connection, done)
            connection.rollback()
        balances, transfers = read_bank(bank)
        assert not database or len(schemas(database)) == 1
    assert transfers == [done]
    assert (balances[7], balances[2], set(balances.values())) == (99_970, 100_030, {99_970, 100_000, 100_030})
    assert not database or schemas(database) == []


@pytest.mark.parametrize(
    "url", ["mysql://ann:hush@db/shop", "postgresql://ann:hush@127.0.0.1:1/shop", "postgresql://ann:hush@[/shop"]
)
def test_an_unusable_server_is_reported_without_its_password(url: str, tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match="--database") as refused, open_bank(tmp_path / "none", url):
        pass
    assert "hush" not in str(refused.value)


def test_the_command_that_repeats_a_run_shows_no_password() -> None:
    assert (
        without_password("postgresql://ann:hush@db:5433/shop?host=/run&password=hush")
        == "postgresql://ann@db:5433/shop?host=/run"
    )
