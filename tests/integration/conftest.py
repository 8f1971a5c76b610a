"""Fixtures shared by the tests of peer links, runners and the executor."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorate.executor import Form, Limits
from quorate.executor.running.runners import supervisor
from tests.integration.key_service.raw_peer import Loop
from tests.integration.runners.runner_driver import Runner
from tests.integration.standalone_executor.executor_harness import HANDLERS, ExecutorHarness

RUNNERS = Path(__file__).with_name("runners")


@pytest.fixture
def loop() -> Iterator[Loop]:
    """Yield a loop that drives all of a test's links on the test's thread."""
    started = Loop()
    yield started
    started.close()


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """Write a module of misbehaving handlers, and return its name."""
    (tmp_path / "handlers_under_test.py").write_text(HANDLERS)
    monkeypatch.syspath_prepend(str(tmp_path))
    return "handlers_under_test"


@pytest.fixture
def make_harness(module: str) -> Iterator[Callable[..., ExecutorHarness]]:
    """Yield a factory of executors that are stopped after the test."""
    with contextlib.ExitStack() as stack:

        def make(workers: int = 1, limits: Limits | None = None) -> ExecutorHarness:
            made = ExecutorHarness([module], workers, limits)
            stack.callback(made.executor.stop, 0.0)
            return made

        yield make


@pytest.fixture
def wait_for_exit_codes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give a fork server on a busy machine time to report a worker's exit code before it counts as unknown."""
    monkeypatch.setattr(supervisor, "EXIT_CODE_WAIT_S", 10.0)


@pytest.fixture
def start_runner() -> Iterator[Callable[..., Runner]]:
    """Yield a factory of runners that are closed after the test. By default they load `child_handlers`."""
    with contextlib.ExitStack() as stack:

        def make(
            form: Form = Form.PROCESS, *modules: str, folder: Path = RUNNERS, slots: int = 1, log: str = ""
        ) -> Runner:
            made = Runner(form.value, folder, *(modules or ("child_handlers",)), slots=slots, log=log)
            stack.callback(made.close)
            return made

        yield make
