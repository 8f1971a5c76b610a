"""Every type of worker reports enough about an error for the node to decide on a retry without importing the handler."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorate.executor import Form
from quorate.executor.retries import MISFIT
from tests.integration.runners.runner_driver import Runner

pytestmark = pytest.mark.timeout(60)


@pytest.mark.parametrize(
    ("form", "prefix"), [(Form.PROCESS, ""), (Form.PROCESS, "async_"), (Form.THREADS, ""), (Form.LOOP, "async_")]
)
def test_worker_reports_the_exception_classes_and_retry_delay(
    start_runner: Callable[..., Runner], form: Form, prefix: str
) -> None:
    runner = start_runner(form)
    runner.await_message("hello")
    failed = runner.outcome(runner.run(f"{prefix}fail"))
    assert failed[-1] == [["builtins.ValueError", "builtins.Exception"], None, False, None, b""]
    asked = runner.outcome(runner.run(f"{prefix}ask_again", 12.5))
    assert asked[-1][0][0] == "executor.errors.RetryLater"
    assert asked[-1][1:] == [12.5, False, None, b""]
    assert runner.outcome(runner.run(f"{prefix}fail", 1))[-1] == [
        [MISFIT],
        None,
        False,
        None,
        b"",
    ]  # arguments that do not fit
    assert runner.outcome(runner.run(f"{prefix}add", 1, 2))[-1] is None
