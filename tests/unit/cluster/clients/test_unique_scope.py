"""The option `unique_scope` gives repeated submits the same tasks, through every entry point."""

from __future__ import annotations

import asyncio
import json
import sqlite3
from contextlib import closing
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from typer.testing import CliRunner

from quorate import Client, Context, Refused, Retry, TaskDead, handler, new_task
from quorate.cluster.cli.main import app
from quorate.cluster.web.api.requests import submitted_task
from quorate.outbox import Outbox
from quorate.testing import AsyncMemoryClient, MemoryClient, in_memory

ADDRESS = "127.0.0.1:1"  # never contacted, because the cluster is in memory


@handler(retry=None)
def scoped_half(number: int, note: str = "") -> int:
    if number % 2:
        raise ValueError("odd")
    return number // 2


@handler(retry=Retry(max_attempts=2, base_s=0.01))
def scoped_parent(context: Context) -> list[int]:
    with Client(ADDRESS) as client:
        parts = client.submit_many(scoped_half, [(2,), (4,), (4,)], unique_scope=f"parent:{context.key}")
        halves = [part.result() for part in parts]
    if context.attempt == 1:
        raise ConnectionError("the first attempt fails")
    return halves


def value_of(arguments: Any, scope: str = "s", name: str = "part", **options: Any) -> str:
    return new_task(name, arguments, unique_scope=scope, **options).unique


def test_the_derived_value_is_the_same_in_every_release() -> None:
    assert (
        value_of([1, {"b": Decimal("1.5"), "a": None, 3: b"x"}], "report:7")
        == "scope:9b0861a42cf6f21813b1957e16ea2951:1"
    )


def test_the_value_depends_on_scope_handler_and_arguments_alone() -> None:
    paris, berlin = (datetime(2027, 1, 1, tzinfo=ZoneInfo(zone)) for zone in ("Europe/Paris", "Europe/Berlin"))
    different = [value_of([one]) for one in (1, 1.0, True, "1", b"1", [1], {1: 1}, {"1": 1}, paris, berlin)]
    different += [value_of([1], "t"), value_of([1], name="other"), value_of([1], "sp", "art"), value_of({"n": 1})]
    assert len(set(different)) == len(different)
    assert value_of({"a": 1, "b": {"x": 1, 2: 2}}) == value_of({"b": {2: 2, "x": 1}, "a": 1})
    assert value_of([1]) == value_of((1,), delay_s=5, priority="high")
    assert value_of([1], "") == ""


def test_a_retried_parent_reuses_its_parts_and_another_parent_has_its_own() -> None:
    with in_memory(at_once=True) as memory:
        for count in (4, 8):
            parent = memory.submit(scoped_parent)
            memory.advance(1)
            assert (parent.result(), len(memory.submitted)) == ([1, 2, 2], count)


def test_a_repeated_batch_may_be_reordered_or_longer_and_keeps_its_failures() -> None:
    client = MemoryClient(at_once=True)
    submitter = client.options(unique_scope="s")
    two, odd, second_two = submitter.submit_many(scoped_half, [(2,), (1,), (2,)]).keys
    again = submitter.submit_many(scoped_half, [(1,), (2,), (2,), (2,)])
    assert (list(again.keys[:3]), len(client.submitted)) == ([odd, two, second_two], 4)
    with pytest.raises(TaskDead, match="odd"):
        again[0].result()
    single = submitter.submit(scoped_half, 2)
    assert (single.key, single.is_new, single.result()) == (two, False, 1)


def test_the_async_client_finds_the_tasks_until_the_window_ends() -> None:
    client = MemoryClient(at_once=True)
    first = client.submit_many(scoped_half, [(2,)], unique_scope="s", unique_for_s=60).keys

    async def keys() -> Any:
        awaited = AsyncMemoryClient(cluster=client.cluster)
        return (await awaited.options(unique_scope="s", unique_for_s=60).submit_many(scoped_half, [(2,)])).keys

    client.advance(59)
    assert asyncio.run(keys()) == first
    client.advance(2)
    assert asyncio.run(keys()) != first


def test_the_outbox_creates_each_task_once(tmp_path: Path) -> None:
    client = MemoryClient()
    outbox = Outbox(client)
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)
        for _ in range(2):
            outbox.submit_many(connection, scoped_half, [(2,), (2,)], unique_scope="s", unique_for_s=60)
            outbox.options(unique_scope="s").submit(connection, scoped_half, 4)
        connection.commit()
    outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db")).run_once()
    assert [task.args for task in client.submitted] == [(2,), (2,), (4,)]


def test_the_command_and_a_task_file_find_the_tasks_of_the_client() -> None:
    line = {"handler": "scoped_half", "args": [2], "unique_scope": 7}
    lines = [line, line, line | {"kwargs": {"note": "a"}}, line | {"kwargs": {"note": "b"}}]
    with in_memory() as memory:

        def submit(*words: str, text: str = "") -> Any:
            ended = CliRunner().invoke(app, ["submit", *words, "--json", "--api", ADDRESS], input=text)
            return json.loads(ended.stdout)

        keys = [memory.options(unique_scope="7").submit(scoped_half, 2, note="b").key]
        keys += memory.submit_many(scoped_half, [(2,), (2,)], unique_scope="7").keys
        assert submit("scoped_half", "--args", "[2]", "--unique-scope", "7")["key"] == keys[1]
        report = submit("--file", "-", text="\n".join(map(json.dumps, lines)))
    assert [(one["line"], one["key"]) for one in report["bound"]] == [(1, keys[1]), (2, keys[2]), (4, keys[0])]


def test_the_http_api_derives_the_same_value_and_refuses_a_second_idempotency_key() -> None:
    body = json.dumps({"handler": "part", "args": [1], "unique_scope": "s"}).encode()
    assert submitted_task(body).unique == value_of([1])
    with pytest.raises(Refused, match="cannot be combined with Idempotency-Key"):
        submitted_task(body, ["order-7"])


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"unique": "u"}, "cannot be combined with unique:"),
        ({"debounce_key": "d"}, "unique_scope cannot be combined with debounce_key"),
        ({"unique_for_s": 0}, "finished tasks would run again"),
        ({"unique_scope": 7}, "unique_scope=7: expected text"),
        ({"unique_scope": None}, "unique_scope=None: expected text"),
    ],
)
def test_an_invalid_combination_is_refused(options: dict[str, Any], message: str) -> None:
    submitter = MemoryClient().options(**{"unique_scope": "s"} | options)
    with pytest.raises(Refused, match=message):
        submitter.submit(scoped_half, 2)
    with pytest.raises(Refused, match=message):
        submitter.submit_many(scoped_half, [(2,)])
