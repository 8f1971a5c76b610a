"""Every type of worker closes Django's database connections around each task."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from pathlib import Path

import psycopg
import pytest

from quorate.executor import Form, decode_value
from quorate.executor.handlers.guarantee import check_name
from tests.integration.checks.postgres_server import PostgresServer
from tests.integration.runners.runner_driver import Runner
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

ENDS_ITS_SESSION = "SELECT pg_terminate_backend(pg_backend_pid())"
CALLS = [
    (Form.PROCESS, "query"),
    (Form.THREADS, "query"),
    (Form.PROCESS, "async_query"),
    (Form.THREADS, "async_query"),
    (Form.LOOP, "async_query"),
]


class Site:
    def __init__(self, server: PostgresServer, start_runner: Callable[..., Runner]) -> None:
        self.name, self._server, self._start_runner = uuid.uuid4().hex, server, start_runner

    def start(self, form: Form) -> Runner:
        runner = self._start_runner(form, "django_handlers", folder=Path(__file__).parent, slots=8)
        runner.await_message("hello")
        return runner

    def sessions(self) -> int:
        with psycopg.connect(self._server.dsn) as own:
            return len(
                own.execute("SELECT 1 FROM pg_stat_activity WHERE application_name = %s", [self.name]).fetchall()
            )


@pytest.fixture
def site(postgres_server: PostgresServer, start_runner: Callable[..., Runner], monkeypatch: pytest.MonkeyPatch) -> Site:
    made = Site(postgres_server, start_runner)
    monkeypatch.setenv("DJANGO_TEST_SOCKET", str(postgres_server.folder))
    monkeypatch.setenv("DJANGO_TEST_NAME", made.name)
    return made


def value(runner: Runner, number: int) -> object:
    status, result, error, *_ = runner.outcome(number)
    assert status == "done", error
    return decode_value(result)


@pytest.mark.parametrize(("form", "handler"), CALLS)
def test_a_lost_session_fails_one_task_and_no_connection_stays_open(site: Site, form: Form, handler: str) -> None:
    runner = site.start(form)
    assert runner.outcome(runner.run(handler, ENDS_ITS_SESSION))[0] == "failed"
    numbers = runner.run_many(handler, [(["SELECT 7 FROM pg_sleep(0.02)"], {})] * 16)
    assert [value(runner, number) for number in numbers] == [7] * 16
    until(lambda: site.sessions() == 0, "connections stay open")


def test_connections_are_closed_after_checks_and_start_hooks(site: Site) -> None:
    runner = site.start(Form.PROCESS)
    until(lambda: site.sessions() == 0, "the connection of the start hook stays open")
    answers = [value(runner, runner.run(check_name("query"), sql)) for sql in (ENDS_ITS_SESSION, "SELECT 1")]
    assert [answer[0] for answer in answers] == ["unknown", "done"]  # type: ignore[index]
    until(lambda: site.sessions() == 0, "the connection of the check stays open")


def test_an_unfinished_transaction_does_not_reach_the_next_task(site: Site) -> None:
    runner = site.start(Form.PROCESS)
    assert runner.outcome(runner.run("leaves_a_transaction_open"))[0] == "done"
    assert value(runner, runner.run("query", "SELECT 1")) == 1


@pytest.mark.parametrize("is_broken", [False, True])
def test_concurrent_async_tasks_keep_their_connection_unless_it_breaks(
    site: Site, tmp_path: Path, is_broken: bool
) -> None:
    runner = site.start(Form.LOOP)
    long = runner.run("keeps_its_session", str(tmp_path))
    until((tmp_path / "started").exists, "the long task starts")
    runner.outcome(runner.run("async_query", ENDS_ITS_SESSION if is_broken else "SELECT 1"))
    assert value(runner, runner.run("async_query", "SELECT 1")) == 1
    (tmp_path / "go").touch()
    assert value(runner, long) is not is_broken
