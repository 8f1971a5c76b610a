"""Workers that are forked from a process that has imported their handlers."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import select
import signal
from dataclasses import replace

import pytest

from quorate import Executor
from quorate.executor import HandlerLoadError, Source, Status, Task, decode_value, encode_arguments
from quorate.executor.running.ipc.descriptors import send
from quorate.executor.running.ipc.worker_spec import WorkerSpec
from quorate.executor.running.worker_process.preloaders import Preloaders
from quorate.executor.values.task import Form
from tests.integration.standalone_executor.executor_harness import is_alive
from tests.waiting import WITHIN_S, until

MODULE = """
import atexit, logging, os, pathlib
from quorate import handler

IMPORTED_BY = os.getpid()
logging.basicConfig(format="own format: %(message)s")
atexit.register(lambda: pathlib.Path(os.environ["FOLDER"], f"exit {os.getpid()}").touch())

@handler(recycle_after=1)
def where():
    logging.warning("here")
    return [IMPORTED_BY, os.getpid(), VERSION]

@handler
def crash(): os._exit(7)
"""


@pytest.fixture
def source(tmp_path):
    (tmp_path / "preloaded.py").write_text(f"{MODULE}\nVERSION = 1")
    options = (("preload", ""), ("path", str(tmp_path)), ("variable", f"FOLDER={tmp_path}"))
    return Source(name="app", parts=("preloaded",), options=options)


@contextlib.contextmanager
def running(source):
    """Yield the executor, and a function that runs a handler and returns its outcome."""
    outcomes = []
    executor = Executor(sources=[source], workers=1, on_outcomes=outcomes.extend)

    def run(name):
        seq = len(outcomes)
        executor.offer([Task(seq, seq + 1, 1, name, encode_arguments((), {}))])
        return until(lambda: outcomes[seq:], f"{name} ends")[0]

    try:
        executor.start(WITHIN_S)
        yield executor, run
    finally:
        executor.stop(WITHIN_S)


def test_recycled_and_crashed_workers_are_replaced_without_another_import(source, tmp_path, wait_for_exit_codes):
    with running(source) as (_, run):
        first, crashed, second = run("where"), run("crash"), run("where")
    (importer, one, _), (same, other, _) = decode_value(first.result), decode_value(second.result)
    assert importer == same
    assert len({importer, one, other}) == 3
    assert first.output == "own format: here\n"
    assert (crashed.status, "exit code 7" in crashed.error) == (Status.DIED, True)
    assert not is_alive(importer)
    assert {path.name for path in tmp_path.glob("exit *")} == {f"exit {importer}"}


def test_a_stop_waits_for_slow_atexit_functions(source, tmp_path):
    (tmp_path / "preloaded.py").write_text(f"{MODULE}\nVERSION = 1\nimport time\natexit.register(time.sleep, 1.5)")
    with running(source) as (_, run):
        importer = decode_value(run("where").result)[0]
    assert (tmp_path / f"exit {importer}").exists()


def test_a_killed_preloader_is_replaced(source):
    with running(source) as (_, run):
        first = decode_value(run("where").result)[0]
        os.kill(first, signal.SIGKILL)
        until(lambda: decode_value(run("where").result)[0] != first, "a new preloader forks the workers")


def test_a_new_version_gets_its_own_preloader_and_the_old_one_exits(source, tmp_path):
    with running(source) as (executor, run):
        old = decode_value(run("where").result)[0]
        (tmp_path / "preloaded.py").write_text(f"{MODULE}\nVERSION = 22")
        executor.load(replace(source, version="2"), trial=False)
        until(lambda: decode_value(run("where").result)[2] == 22, "the new version runs")
        until((tmp_path / f"exit {old}").exists, "the old preloader runs its atexit functions")
        until(lambda: not is_alive(old), "it exits")


@pytest.mark.parametrize(
    ("text", "message"),
    [("import absent_module", "No module named 'absent_module'"), ("import os; os._exit(3)", "has exited")],
)
def test_a_failed_import_is_reported(source, tmp_path, text, message):
    (tmp_path / "preloaded.py").write_text(text)
    with pytest.raises(HandlerLoadError, match=message), running(source):
        pass


def answers_of_an_exited_preloader(last_message):
    """Request one worker before a preloader exits and one afterwards, and return the answers."""
    go_reader, go_writer = os.pipe()

    def run(connection, *_):
        os.read(go_reader, 1)
        if last_message:
            send(connection, last_message)
        os._exit(3)

    poll = select.poll()
    preloaders = Preloaders(poll, run)
    source = Source(name="app", parts=("preloaded",))
    spec = WorkerSpec(number=1, form=Form.PROCESS, slots=1, source=source, data_fd=0, control_fd=0, slots_fd=0)
    preloaders.ask(spec, ["fork", 1], [])
    os.write(go_writer, b"\1")
    os.waitid(os.P_PID, preloaders.pids[0], os.WEXITED | os.WNOWAIT)
    preloaders.ask(replace(spec, number=2), ["fork", 2], [])
    [(fd, _)] = poll.poll(0)
    answers = []
    while fd in preloaders:
        answers += [message for message, _, _ in preloaders.read(fd)]
    return answers


@pytest.mark.parametrize(
    ("last_message", "reason"),
    [(["refused", "No module"], "No module"), (None, "the process that preloads the handlers has exited")],
)
def test_a_request_after_an_unnoticed_exit_gets_the_preloaders_reason(last_message, reason):
    with multiprocessing.get_context("spawn").Pool(1) as pool:  # this process has threads, so it must not fork
        answers = pool.apply_async(answers_of_an_exited_preloader, [last_message]).get(WITHIN_S)
    assert answers == [["refused", 1, reason], ["refused", 2, reason]]
