"""Debouncing as an application sees it, in an in-memory cluster: from the client, the outbox and the command line."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from quorate import Refused, TaskState, handler, testing
from quorate.cluster.cli.main import app
from quorate.cluster.cli.submitting.task_file import submitted_keys
from quorate.outbox import Outbox

runs: list[int] = []


@handler(name="reindex_in_memory")
def reindex(edit: int) -> int:
    runs.append(edit)
    return edit


@handler(name="preview_in_memory")
def preview(edit: int) -> int:
    return edit


@pytest.fixture
def client() -> Iterator[testing.MemoryClient]:
    runs.clear()
    with testing.in_memory(at_once=True) as made:
        yield made


def test_a_burst_runs_once_with_the_latest_arguments_after_its_last_submit(client: testing.MemoryClient) -> None:
    document, handles = client.options(debounce_key="doc:1", delay_s=200), []
    for edit in range(3):
        handles.append(document.submit(reindex, edit))
        client.advance(150)
    assert (runs, [str(task) for task in client.submitted]) == ([], ["reindex_in_memory(2)"])
    client.advance(51)
    assert [(one.is_new, one.result()) for one in handles] == [(True, 2), (False, 2), (False, 2)]
    assert (document.submit(reindex, 3).is_new, runs) == (True, [2])


def test_the_maximum_delay_bounds_the_wait_under_continuous_submits(client: testing.MemoryClient) -> None:
    for edit in range(7):
        client.options(debounce_key="doc:1", delay_s=200, max_delay_s=250).submit(reindex, edit)
        client.advance(100)
    assert runs == [2, 5]


def test_each_handler_and_key_has_its_own_task(client: testing.MemoryClient) -> None:
    calls = [(reindex, "a"), (reindex, "b"), (preview, "a")]
    assert len({client.options(debounce_key=key, delay_s=200).submit(one, 1).key for one, key in calls}) == 3


def test_a_submit_during_the_run_runs_afterward(client: testing.MemoryClient) -> None:
    @handler(name="edited_meanwhile")
    def edited(edit: int) -> None:
        if edit == 1:
            client.options(debounce_key="doc:1").submit_many(edited, [(2,), (3,)])
        runs.append(edit)

    client.options(debounce_key="doc:1").submit(edited, 1)
    assert runs == [1, 3]


def test_a_submit_after_a_cancellation_gets_a_new_task(client: testing.MemoryClient) -> None:
    document = client.options(debounce_key="doc:1", delay_s=200)
    cancelled = document.submit(reindex, 1)
    client.cancel([cancelled.key])
    document.submit(reindex, 2)
    client.advance(201)
    assert (cancelled.status().state, runs) == (TaskState.CANCELLED, [2])


def test_a_repeated_submit_does_not_replace_newer_arguments(client: testing.MemoryClient) -> None:
    keys = client.reserve(2)
    for edit in (0, 1, 0):
        task = client.options(debounce_key="doc:1", delay_s=200, key=keys[edit]).submit(reindex, edit)
    client.advance(201)
    assert task.result() == 1


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"unique": "u"}, "cannot be combined with an idempotency key"),
        ({"order_key": "o"}, "cannot be combined with order_key"),
        ({"at": datetime.now(UTC)}, "cannot be combined with a start time"),
        ({"expires_s": 5}, "cannot be combined with expires_s"),
        ({"delay_s": 5, "max_delay_s": 4}, r"max_delay_s is 4: use 5 \(the delay\)"),
        ({"max_delay_s": float("nan")}, "max_delay_s is nan"),
        ({"debounce_key": "", "max_delay_s": 4}, "also set debounce_key"),
        ({"debounce_key": "d" * 1001}, "has 1001 characters"),
    ],
)
def test_options_that_conflict_are_refused(client: testing.MemoryClient, options: dict[str, Any], said: str) -> None:
    options = {"debounce_key": "doc:1", **options}
    with pytest.raises(Refused, match=said):
        client.options(**options).submit(reindex, 1)
    with closing(sqlite3.connect(":memory:")) as connection:
        (outbox := Outbox(client)).create_table(connection)
        with pytest.raises(Refused, match=said):
            outbox.options(**options).submit(connection, reindex, 1)


def test_outbox_rows_are_debounced_in_order_but_do_not_wait_for_an_abandoned_row(
    client: testing.MemoryClient, tmp_path: Path
) -> None:
    outbox = Outbox(client)
    relay = outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db"))
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)

        def write_and_relay(edit: int, *statements: str) -> list[str]:
            assert outbox.options(debounce_key="doc:1", delay_s=200).submit(connection, reindex, edit) is None
            for statement in statements:
                connection.execute(f"UPDATE quorate_outbox SET {statement}")
            connection.commit()
            relay.run_once()
            relay.run_once()
            return [str(task) for task in client.submitted]

        first_row = "id = (SELECT MIN(id) FROM quorate_outbox)"
        assert write_and_relay(1, f"try_ms = {2**62}") == []
        assert write_and_relay(2) == []
        assert write_and_relay(3, "try_ms = 0", f"try_ms = NULL WHERE {first_row}") == ["reindex_in_memory(3)"]
    assert runs == []
    client.advance(201)
    assert runs == [3]


def test_the_command_and_a_task_file_debounce(client: testing.MemoryClient, tmp_path: Path) -> None:
    def submit(*words: str) -> str:
        ended = CliRunner().invoke(app, ["submit", "reindex_in_memory", "--api", "localhost:1", *words])
        assert (ended.exit_code, "duplicate" in ended.output) == (0, False), ended.output
        return ended.stdout

    flags = "--debounce-key", "7", "--delay", "3m", "--max-delay", "5m"
    [key] = {int(submit("--args", f"[{edit}]", *flags)) for edit in (1, 2)}
    lines = [{"args": [edit], "debounce_key": 7, "delay_s": 3600} for edit in (3, 4)]
    (path := tmp_path / "tasks").write_text(json.dumps(lines))
    assert submit("--file", str(path)).startswith("2 submitted")
    assert submitted_keys(path, client) == [key]
    client.advance(301)
    assert runs == [4]
