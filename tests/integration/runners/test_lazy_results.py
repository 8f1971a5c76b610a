"""A task is done only when the handler's body has run, with all its decorators: in a worker process and in `quorate.testing` alike."""

from __future__ import annotations

import queue
from collections.abc import Callable, Iterator

import pytest

from quorate import Executor, HandlerError, on_failure, on_worker_start, testing
from quorate.executor import Outcome, Status, Task, decode_value, encode_arguments
from quorate.executor.running.worker_process.call_here import run_here
from tests.integration.runners import lazy_handlers


@pytest.fixture(scope="module", params=["worker", "in process"])
def run(request: pytest.FixtureRequest) -> Iterator[Callable[[str], Outcome]]:
    def task(name: str) -> Task:
        return Task(1, 1, 1, name, encode_arguments([3], {}))

    if request.param == "in process":
        yield lambda name: run_here(task(name), [].extend)
        return
    outcomes: queue.Queue[list[Outcome]] = queue.Queue()
    with Executor([lazy_handlers.__name__], workers=1, on_outcomes=outcomes.put) as executor:
        executor.start()

        def run_in_worker(name: str) -> Outcome:
            executor.offer([task(name)])
            [outcome] = outcomes.get(timeout=60)
            return outcome

        yield run_in_worker


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("wrapped", 6),
        ("wrapped_in_threads", 6),
        ("run_by_its_decorator", 6),
        ("forgets_await", 6),
        ("yields", [0, 1, 2]),
        ("yields_async", [0, 2, 4]),
        ("maps", ["0", "1", "2"]),
        ("returns_future", 3),
        ("decorated_above", 5),
        ("decorated_without_wraps", 13),
        ("outer_of_two", 4),
        ("inner_of_two", 3),
    ],
)
def test_the_whole_handler_runs(run: Callable[[str], Outcome], name: str, value: object) -> None:
    outcome = run(name)
    assert outcome.status is Status.DONE, outcome.error
    assert decode_value(outcome.result) == value


def test_an_exception_in_a_returned_coroutine_fails_the_task(run: Callable[[str], Outcome]) -> None:
    outcome = run("wrapped_raises")
    assert (outcome.status, outcome.error) == (Status.FAILED, "ValueError: the body ran")


def test_the_time_limit_covers_a_returned_coroutine(run: Callable[[str], Outcome]) -> None:
    assert run("wrapped_hangs").status is Status.TIMED_OUT


@pytest.mark.parametrize(
    ("name", "described"),
    [
        ("lists_coroutines", "a list with an unfinished coroutine"),
        ("nests_generator", "a dict with an unfinished generator"),
        ("never_entered", "that was never called"),
    ],
)
def test_work_that_cannot_be_run_fails_permanently(run: Callable[[str], Outcome], name: str, described: str) -> None:
    outcome = run(name)
    assert outcome.status is Status.FAILED
    assert described in outcome.error
    assert outcome.fault.is_final


def test_testing_run_finishes_lazy_work_too() -> None:
    assert testing.run(lazy_handlers.wrapped, 3).value == 6
    assert testing.run(lazy_handlers.decorated_above, 3).value == 5
    with pytest.raises(HandlerError, match="unfinished coroutine"):
        testing.run(lazy_handlers.lists_coroutines, 3)


def test_a_decorator_that_cannot_be_applied_is_an_error_when_the_module_loads(tmp_path, monkeypatch) -> None:
    (tmp_path / "audited.py").write_text(
        "from quorate import handler\n"
        "class Audited:\n"
        "    def __init__(self, function): self.function = function\n"
        "    def __call__(self, *args): return self.function(*args)\n"
        "@Audited\n@handler\ndef pay(): ...\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(HandlerError, match=r"decorator above @handler replaces audited\.pay"):
        Executor(["audited"]).start()


@pytest.mark.parametrize("decorator", [on_worker_start, on_failure])
def test_a_hook_that_is_a_generator_is_refused(decorator: Callable) -> None:
    def connect():
        yield

    with pytest.raises(HandlerError, match="generator"):
        decorator(connect)
