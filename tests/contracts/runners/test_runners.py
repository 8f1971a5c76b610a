"""One contract, every runner: each case against each runner, unless the runner is excused with a reason."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path

import pytest

from tests.contracts.runners.case import Case
from tests.contracts.runners.harness import RunnerHarness
from tests.contracts.runners.parts import CASES, RUNNERS
from tests.contracts.runners.runner import Runner

# Unless `tests.prepare` has run, the first case of a remote runner builds its worker.
pytestmark = pytest.mark.timeout(400)

PLAYED = [
    pytest.param(runner, case, id=f"{runner.name}-{case.name}", marks=[pytest.mark.slow] if runner.is_slow else [])
    for runner in RUNNERS.values()
    for case in CASES.values()
    if case.concerns(runner.name) and case.name not in runner.excused
]
QUICK = [each for each in PLAYED if not each.values[1].is_slow]  # type: ignore[union-attr]
SLOW = [each for each in PLAYED if each.values[1].is_slow]  # type: ignore[union-attr]
STARTING = threading.Lock()  # nine runners that start together would each take nine times as long
Verdicts = Mapping[str, BaseException | None]


@pytest.fixture(scope="module")
def harness_of(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[Runner], RunnerHarness]]:
    """One for all quick cases of a runner, until another runner's turn comes."""
    started: dict[str, RunnerHarness] = {}
    with ExitStack() as stack:

        def get(runner: Runner) -> RunnerHarness:
            if runner.name not in started:
                stack.close()
                started.clear()
                with STARTING:
                    started[runner.name] = stack.enter_context(runner.start(tmp_path_factory.mktemp("runner")))
            return started[runner.name]

        yield get


@pytest.fixture(scope="module")
def verdicts(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Mapping[str, Future[Verdicts]]]:
    """Slow cases wait much and work little, so all of them are begun before the first quick one; by runner and case."""
    wanted: dict[str, list[Case]] = {}
    for item in request.session.items:
        params = item.callspec.params if isinstance(item, pytest.Function) and hasattr(item, "callspec") else {}
        match params:
            case {"runner": Runner(name=name), "slow": Case() as slow}:
                wanted.setdefault(name, []).append(slow)
    import_module(
        "quorate.executor.running.remote_workers.listener"
    )  # Python 3.11 fails when pytest rewrites modules in two threads
    with ThreadPoolExecutor(max(1, len(wanted))) as pool:
        yield {
            name: pool.submit(_play, RUNNERS[name], cases, tmp_path_factory.mktemp(f"{name}-slow"))
            for name, cases in wanted.items()
        }


def _play(runner: Runner, cases: Sequence[Case], folder: Path) -> Verdicts:
    with ExitStack() as stack:
        with STARTING:
            harness = stack.enter_context(runner.start(folder))
        pool = stack.enter_context(ThreadPoolExecutor(len(cases)))
        played = {case.name: pool.submit(case.proof, harness, _folder(folder, case)) for case in cases}
        return {name: future.exception() for name, future in played.items()}


@pytest.mark.parametrize(("runner", "case"), QUICK)
def test_contract(
    verdicts: object, harness_of: Callable[[Runner], RunnerHarness], runner: Runner, case: Case, tmp_path: Path
) -> None:
    harness = harness_of(runner)
    case.proof(harness, tmp_path)
    assert harness.doubled == []


@pytest.mark.parametrize(("runner", "slow"), SLOW)
def test_slow_contract(verdicts: Mapping[str, Future[Verdicts]], runner: Runner, slow: Case) -> None:
    error = verdicts[runner.name].result()[slow.name]
    if error is not None:
        raise error


def _folder(parent: Path, case: Case) -> Path:
    folder = parent / case.name
    folder.mkdir()
    return folder
