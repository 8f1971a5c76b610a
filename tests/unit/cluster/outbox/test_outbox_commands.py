"""`quorate outbox`: what was refused is shown, tried again or discarded, and mistakes end with a sentence."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from quorate.cluster.cli.main import app
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.outbox.outbox_table import OutboxTable, row_values

TABLE = OutboxTable()


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[sqlite3.Connection]:
    """With a task that was refused, and one that waits."""
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        connection.execute(TABLE.create)
        for index in range(2):
            connection.execute(TABLE.insert, row_values(new_task("ship", [5]), now_ms=1e12, index=index, random_bits=1))
        refused = connection.execute("SELECT min(id) FROM quorate_outbox").fetchone()[0]
        connection.execute(TABLE.reschedule, {"id": refused, "try_ms": None, "refusals": 1, "error": "no such handler"})
        connection.commit()
        yield connection


def outbox(folder: Path, *words: str) -> Result:
    return CliRunner().invoke(app, ["outbox", *words, "--database", f"sqlite:///{folder}/shop.db", "--api", "h:1"])


def test_refused_tasks_are_listed_and_tried_again(shop: sqlite3.Connection, tmp_path: Path) -> None:
    [one] = json.loads(outbox(tmp_path, "list", "--json").stdout)
    assert (one["handler"], one["arguments"], one["error"]) == ("ship", {"args": [5], "kwargs": {}}, "no such handler")
    assert "no such handler" in outbox(tmp_path, "list").stdout

    assert outbox(tmp_path, "retry", one["id"]).exit_code == 0
    assert shop.execute("SELECT count(*) FROM quorate_outbox WHERE try_ms = 0 AND refusals = 0").fetchone() == (2,)
    assert "no refused tasks" in outbox(tmp_path, "list").stdout


def test_refused_tasks_are_discarded_and_no_others(shop: sqlite3.Connection, tmp_path: Path) -> None:
    waits = shop.execute("SELECT max(id) FROM quorate_outbox").fetchone()[0]
    assert "no refused task" in outbox(tmp_path, "discard", waits).stderr
    assert outbox(tmp_path, "discard").exit_code == 2
    assert outbox(tmp_path, "discard", "--all").exit_code == 0
    assert shop.execute("SELECT id FROM quorate_outbox").fetchall() == [(waits,)]


@pytest.mark.parametrize("action", ["retry", "discard"])
def test_commands_reach_more_refused_tasks_than_are_listed(
    shop: sqlite3.Connection, tmp_path: Path, action: str
) -> None:
    ids = [f"{number:032x}" for number in range(1500)]
    shop.executemany(
        "INSERT INTO quorate_outbox (id, format, handler, arguments, options, submitted_ms, refusals) "
        "SELECT ?, format, handler, arguments, options, submitted_ms, 1 FROM quorate_outbox LIMIT 1",
        [(row_id,) for row_id in ids],
    )
    shop.commit()

    assert outbox(tmp_path, action, ids[-1]).exit_code == 0
    assert "1500 tasks" in outbox(tmp_path, action, "--all").stdout
    assert shop.execute("SELECT count(*) FROM quorate_outbox WHERE refusals > 0").fetchone() == (0,)


@pytest.mark.parametrize(
    ("url", "said", "code"),
    [
        ("mysql://me:secret@host/shop", "mysql://.. is not a supported database URL", 2),
        ("shop.db", "'shop.db' is not a supported database URL", 2),
        ("sqlite:///missing.db", "unable to open database file", 3),
        ("sqlite:///empty.db", "outbox.create_table(connection)", 3),
    ],
)
def test_a_wrong_database_is_told_in_a_sentence(
    url: str, said: str, code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "empty.db").touch()
    done = CliRunner().invoke(app, ["outbox", "list", "--database", url, "--api", "h:1"])
    assert done.exit_code == code
    assert said in done.stderr
    assert len(done.stderr.splitlines()) == 1
    assert "secret" not in done.stderr


def test_the_table_is_printed_for_migrations() -> None:
    printed = CliRunner().invoke(app, ["outbox", "sql", "--table", "shop_outbox"]).stdout
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(printed)
        assert connection.execute("SELECT count(*) FROM shop_outbox").fetchone() == (0,)
