"""Workers capture the printed output, logs and progress of each task separately."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.executor import Form
from tests.integration.runners.runner_driver import Runner
from tests.waiting import until_exists


@pytest.mark.parametrize("form", Form)
def test_output_of_concurrent_tasks_is_kept_separate(start_runner: Callable[..., Runner], form: Form) -> None:
    runner = start_runner(form, slots=4)
    name = "async_say" if form is Form.LOOP else "say"
    words = ["alpha", "beta", "gamma", "delta"]
    numbers = [runner.run(name, word, 20) for word in words]
    for number, word in zip(numbers, words, strict=True):
        status, *_, output, _ = runner.outcome(number)
        end = f"{word} to stderr\n{word} as bytes\nERROR somebody: {word} logged\n"
        assert (status, output) == ("done", f"{word}\n" * 20 + end)
    assert runner.outcome(runner.run("async_noop" if form is Form.LOOP else "noop"))[5] is None


def test_long_output_is_truncated_to_its_end(start_runner: Callable[..., Runner]) -> None:
    runner = start_runner()
    output = runner.outcome(runner.run("say_much", 10_000))[5]
    assert output.endswith("line 9998 ü\nline 9999 ü\n")
    assert 16_000 < len(output.encode()) <= 16_384


def test_a_failed_task_keeps_its_output(start_runner: Callable[..., Runner]) -> None:
    runner = start_runner()
    status, *_, output, _ = runner.outcome(runner.run("say_then_fail"))
    assert (status, output) == ("failed", "before the end\n")


def test_output_of_handler_threads_is_captured_but_not_that_of_subprocesses(
    start_runner: Callable[..., Runner],
) -> None:
    runner = start_runner()
    assert runner.outcome(runner.run("say_by_others"))[5] == "from a thread of the handler\n"
    errors = runner.close()
    assert "from a program" in errors
    assert "said at import, by no task\n" in errors


def test_output_between_tasks_belongs_to_no_task(start_runner: Callable[..., Runner], tmp_path: Path) -> None:
    runner = start_runner()
    runner.outcome(runner.run("say_later", str(tmp_path / "go"), str(tmp_path / "said")))
    (tmp_path / "go").touch()
    until_exists(tmp_path / "said")
    assert runner.outcome(runner.run("noop"))[5] is None
    assert "long after\n" in runner.close()


def test_context_logger_is_captured_at_info_level(start_runner: Callable[..., Runner]) -> None:
    runner = start_runner()
    number = runner.run("log_by_context")
    assert runner.outcome(number)[5] == f"INFO task.log_by_context: at {number + 100}\n"


@pytest.mark.parametrize("form", [Form.PROCESS, Form.THREADS])
def test_progress_is_throttled_and_the_latest_report_is_always_sent(
    start_runner: Callable[..., Runner], tmp_path: Path, form: Form
) -> None:
    runner = start_runner(form)
    runner.await_message("hello")
    number = runner.run("report_fast", 1.0, str(tmp_path / "end"))
    while not any(message[0] == "progress" and message[4] == "last word" for message in runner.messages):
        runner.await_message("progress", after=len(runner.messages))
        assert number not in runner.ended
    reports = [message for message in runner.messages if message[0] == "progress"]
    assert {report[1] for report in reports} == {number}
    assert reports[-1][2] == reports[-1][3]  # done of total
    assert 2 <= len(reports) <= 8
    assert reports[-1][2] > 1000
    (tmp_path / "end").touch()
    runner.outcome(number)
