"""A handler with `concurrency` has workers of its own, and its `setup` never runs in more processes than that."""

from __future__ import annotations

import uuid
from dataclasses import replace

import pytest

from quorate.executor import HandlerError, Status, decode_value, handler
from quorate.executor.handlers.source import of_modules
from tests.integration.standalone_executor.executor_harness import ExecutorHarness, kill
from tests.waiting import until

pytestmark = pytest.mark.timeout(120)

# Each loaded model holds one of `GPUS` file locks until its process exits. A copy too many leaves the file `overflow`.
SOURCE = """
import asyncio, fcntl, os, time
from pathlib import Path
from quorate.executor import handler

HERE, MODEL = Path(__file__).parent, []

def load():
    {before}
    for gpu in range({gpus}):
        lock = open(HERE / f"gpu{{gpu}}", "w")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return MODEL.append(lock)
        except BlockingIOError:
            pass
    (HERE / "overflow").touch()

@handler(setup=load, {options})
{keyword} infer(gate=""):
    while gate and not os.path.exists(gate):
        {sleep}(0.01)
    return [os.getpid(), len(MODEL), {version}]

@handler
def other():
    return len(MODEL)
"""


@pytest.fixture
def deploy(tmp_path, monkeypatch):
    """Yield a function that writes the module, and starts an executor with it or reloads it."""
    module, started = f"models_{uuid.uuid4().hex}", []
    monkeypatch.syspath_prepend(tmp_path)

    def deploy(options, gpus, *, is_async=False, version=1, before="", trial=True):
        keyword, sleep = ("async def", "await asyncio.sleep") if is_async else ("def", "time.sleep")
        text = SOURCE.format(options=options, gpus=gpus, keyword=keyword, sleep=sleep, version=version, before=before)
        (tmp_path / f"{module}.py").write_text(text + "#" * version)
        if started:
            started[0].executor.load(replace(of_modules((module,)), version=str(version)), trial=trial)
        else:
            started.append(ExecutorHarness([module]))
        return started[0]

    yield deploy
    started[0].executor.stop(0.0)
    assert not (tmp_path / "overflow").exists()


@pytest.mark.parametrize(
    ("options", "is_async", "processes"),
    [("concurrency=5", False, 5), ("concurrency=5, threads=True", False, 1), ("concurrency=5", True, 1)],
)
def test_exactly_that_many_tasks_run_with_the_model_loaded(deploy, tmp_path, options, is_async, processes):
    harness = deploy(options, processes, is_async=is_async)
    seqs = harness.offer_many("infer", [(str(tmp_path / "gate"),)] * 20)
    until(lambda: len(harness.executor.longest(20)) == 5, "the slots were not filled")
    assert harness.value("other") == 0
    assert harness.executor.use(["infer"]) == {"infer": (15, 5)}
    (tmp_path / "gate").touch()
    values = [decode_value(harness.outcome(seq).result) for seq in seqs]
    assert {models for _, models, _ in values} == {1}
    assert len({pid for pid, _, _ in values}) == processes


def test_a_replacement_waits_for_the_exit_of_its_predecessor(deploy):
    harness = deploy("concurrency=1, recycle_after=1", 1)
    seqs = harness.offer_many("infer", [()] * 5)
    assert len({decode_value(harness.outcome(seq).result)[0] for seq in seqs}) == 5


def test_a_killed_worker_is_replaced(deploy):
    harness = deploy("concurrency=1", 1)
    first, _, _ = harness.value("infer")
    kill(first)
    until(lambda: first not in harness.pids(), "the exit was not noticed")
    assert harness.value("infer")[1] == 1


def test_a_new_version_loads_its_model_once_the_old_one_has_finished(deploy, tmp_path):
    harness = deploy("concurrency=1", 1)
    running = harness.offer("infer", str(tmp_path / "gate"))
    until(lambda: harness.executor.longest(1), "the task did not start")
    deploy("concurrency=1", 1, version=2)
    until(lambda: any("another version" in each.why for each in harness.executor.reasons()), "no reload")
    waiting = harness.offer("infer")
    (tmp_path / "gate").touch()
    assert harness.outcome(running).status is Status.DONE
    assert decode_value(harness.outcome(waiting).result)[1:] == [1, 2]


BROKEN = "raise OSError('no model')"


def settled(harness):
    """Wait until the workers of the newest version have started or failed to, and return the source's status."""
    until(lambda: not harness.executor.sources()[0].is_loading, "the source is still loading")
    return harness.executor.sources()[0]


@pytest.mark.parametrize(("trial", "before"), [(True, BROKEN), (False, BROKEN), (True, "os._exit(3)")])
def test_a_failing_setup_brings_back_the_old_code_although_its_file_has_changed(deploy, trial, before):
    harness = deploy("concurrency=1, recycle_after=1", 1)
    assert harness.value("infer")[1:] == [1, 1]
    deploy("concurrency=1", 1, version=2, before=before, trial=trial)
    source = settled(harness)
    assert (source.source.version, source.newest) == ("1", "2")
    assert "was rolled back to version 1: the workers of handler 'infer' cannot start" in source.why
    assert [harness.value("infer")[1:] for _ in range(2)] == [[1, 1]] * 2
    deploy("concurrency=1", 1, version=3)
    assert settled(harness).source.version == "3"
    assert harness.value("infer")[1:] == [1, 3]


def test_a_setup_that_never_worked_is_reported_and_holds_up_no_other_handler(deploy):
    harness = deploy("concurrency=1", 1, before=BROKEN)
    [error] = settled(harness).start_errors
    assert "'infer'" in error
    assert "OSError: no model" in error
    assert harness.value("other") == 0
    deploy("concurrency=1", 1, version=2, before=BROKEN)
    source = settled(harness)
    assert (source.source.version, len(source.start_errors)) == ("2", 1)
    deploy("concurrency=1", 1, version=3)
    assert settled(harness).start_errors == ()


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"concurrency": 0}, "expected 1 to 1,000"),
        ({"concurrency": True}, "expected 1 to 1,000"),
        ({"concurrency": 2, "max_running": 1}, "remove max_running"),
        ({"setup": print}, "setup needs concurrency"),
        ({"concurrency": 1, "setup": "load"}, "expected a function"),
    ],
)
def test_invalid_options_are_refused(options, words):
    with pytest.raises(HandlerError, match=words):
        handler(**options)(lambda: None)
