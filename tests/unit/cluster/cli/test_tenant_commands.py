"""Tenants, idempotency keys and corrected retries in the CLI, on a cluster in memory."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from typer.testing import CliRunner

from quorate import Client, handler
from quorate.cluster.cli.main import app
from quorate.cluster.rpc.operator_calls import CALLS
from quorate.testing import in_memory


@handler(retry=None)
def tenant_inverts(number: int) -> float:
    return 1 / number


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setenv("QUORATE_API", "memory:1")
    with in_memory(at_once=True) as client:
        yield client


def run(*words: object, code: int = 0) -> str:
    ended = CliRunner().invoke(app, list(map(str, words)))
    assert ended.exit_code == code, ended.output
    return ended.stderr if code else ended.stdout


def test_a_status_shows_the_options_and_the_error_without_its_traceback(client: Client) -> None:
    key = int(run("submit", "tenant_inverts", "--args", "[0]", "--tenant", "acme", "--priority", "high"))
    assert run("status", key).startswith(f"{key} dead (priority=high tenant=acme): ")
    assert run("status", key).endswith("ZeroDivisionError: division by zero\n")
    assert "in tenant_inverts" in json.loads(run("status", key, "--json"))["traceback"]
    assert run("explain", key).startswith(f"{key} tenant_inverts dead priority=high tenant=acme\n")
    assert "options priority=high tenant=acme" in run("dead", "show", key)


def test_lists_and_bulk_actions_select_one_tenant(client: Client) -> None:
    acme, bulk = (client.options(tenant=name).submit(tenant_inverts, 0).key for name in ("acme", "bulk"))
    assert [one["key"] for one in json.loads(run("tasks", "--tenant", "acme", "--json"))["runs"]] == [acme]
    assert "tenant_inverts (bulk)" in run("dead", "list", "--tenant", "bulk")
    assert run("dead", "discard", "--tenant", "acme", "--yes") == "1 discarded\n"
    assert [one["key"] for one in json.loads(run("dead", "list", "--json"))["tasks"]] == [bulk]


def test_an_idempotency_key_finds_its_task_until_its_window_ends(client: Client) -> None:
    key = client.options(unique="order:1", unique_for_s=60, tenant="acme").submit(tenant_inverts, 1).key
    assert run("unique", "show", "order:1") == f"{key} done (tenant=acme)\n"
    client.advance(61)
    assert "no task has the unique value 'order:1'" in run("unique", "show", "order:1", code=1)


def test_one_dead_task_is_retried_with_corrected_arguments(client: Client) -> None:
    key = client.submit(tenant_inverts, 0).key
    assert "give one key and no filter" in run("dead", "retry", "--all", "--args", "[2]", code=2)
    assert "give one key and no filter" in run("dead", "retry", key, "--tenant", "a", "--args", "[2]", code=2)
    assert "give a JSON list or an object" in run("dead", "retry", key, "--args", "2", code=2)
    new_key = int(run("dead", "retry", key, "--args", '{"number": 2}').removeprefix(f"{key} is now "))
    assert client.result(new_key) == 0.5


@pytest.mark.parametrize("name", ["Dead", "SettleDead", "History", "Limits"])
def test_the_call_that_a_client_of_0_7_makes_for_a_tenant_needs_the_same_role(name):
    assert CALLS[f"{name}OfTenant"].role is CALLS[name].role
