"""Tests the executor inside user programs: the workers' import path, and shutdown together with the program."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.standalone_executor.executor_harness import WAIT_S, is_alive
from tests.waiting import until

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
ENVIRONMENT = {**os.environ, "PYTHONPATH": str(ROOT)}

ELSEWHERE = """
import os
import utils
from quorate.executor import Executor

if __name__ == "__main__":
    with Executor(workers=1) as executor:
        print(executor.submit(utils.where).result(), executor.submit(os.getenv, "PYTHONPATH").result())
"""

ORPHANS = """
import multiprocessing, os, signal, time
from quorate.executor import Executor

if __name__ == "__main__":
    executor = Executor(workers=1)
    executor.submit(time.sleep, 0.001).result()
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
    child.start()
    print(child.pid, executor.fork_server_pid, *executor.statistics().workers, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
"""

LOST = """
import asyncio, time
from quorate.executor import Executor
from quorate.executor.scheduling import overrun_watch

overrun_watch.BLOCKED_S_MAX = 0.0  # shortened from a minute

async def nap(duration_s): await asyncio.sleep(duration_s)

async def block():
    while True: time.sleep(0.01)

if __name__ == "__main__":
    with Executor(workers=1) as executor:
        executor.submit(nap, 0.01).result()
        napping = executor.submit(nap, 3.0)
        time.sleep(0.3)
        blocking = executor.submit(block)
        blocking.add_done_callback(lambda _: time.sleep(0.1))
    print(napping.exception())
"""


def run(folder: Path, program: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, program], capture_output=True, text=True, timeout=60, cwd=folder, env=ENVIRONMENT, check=False
    )


def test_workers_use_the_import_path_of_the_program_and_keep_its_pythonpath(tmp_path: Path) -> None:
    scripts = tmp_path / "scripts"
    scripts.mkdir()
    (scripts / "program.py").write_text(ELSEWHERE)
    for folder in (tmp_path, scripts):
        (folder / "utils.py").write_text(f"def where(): return {folder.name!r}")
    ran = run(tmp_path, "scripts/program.py")
    assert (ran.stderr, ran.stdout.split()) == ("", ["scripts", str(ROOT)])


def test_workers_exit_with_the_program_even_if_its_forked_child_lives_on(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(ORPHANS)
    with subprocess.Popen(
        [sys.executable, "program.py"], stdout=subprocess.PIPE, text=True, cwd=tmp_path, env=ENVIRONMENT
    ) as program:
        assert program.stdout is not None
        child, *ours = map(int, program.stdout.readline().split())
        try:
            program.wait(WAIT_S)
            until(lambda: not any(map(is_alive, ours)), "workers outlive their program")
            assert is_alive(child)
        finally:
            os.kill(child, signal.SIGKILL)


def test_leaving_the_block_waits_for_a_task_that_must_rerun(tmp_path: Path) -> None:
    """The blocked event loop is killed, and the other coroutine in it has to run once more."""
    (tmp_path / "program.py").write_text(LOST)
    ran = run(tmp_path, "program.py")
    assert ran.stdout.split() == ["None"]
