"""`quorate` as the only command of a container: process 1 of its namespace."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.waiting import until

pytestmark = pytest.mark.timeout(60)

COMMAND = """
import os, signal, subprocess, sys, time
from quorate.cluster.cli.first_process import fork_if_pid_1

assert os.getpid() == 1
fork_if_pid_1()
subprocess.run(["sh", "-c", "sleep 0.1 & exit"], check=True)  # nobody waits for this sleep
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
print("left", flush=True)
time.sleep(30)
"""
SIGNALED_DURING_FORK = """
import os, signal, time
from quorate.cluster.cli.first_process import fork_if_pid_1

assert os.getpid() == 1
os.register_at_fork({when}=lambda: os.kill(1, signal.SIGTERM))
fork_if_pid_1()
time.sleep(10)
"""
KILLED_WITH_A_WILL = """
import os, sys
from quorate.cluster.cli.first_process import fork_if_pid_1

fork_if_pid_1()
from quorate.executor import Executor

executor = Executor()
executor.last_will(["sh", "-c", 'sleep 0.5; touch "$0"', sys.argv[1]])
executor.start()  # the fork server reads the will before it starts the first worker
os.kill(os.getpid(), 9)
"""


@pytest.fixture
def inside() -> list[str]:
    """Return the command prefix that runs a program as PID 1 of a new namespace."""
    prefix = ["unshare", "-rpf", "--kill-child"]
    if shutil.which("unshare") is None or subprocess.run([*prefix, "true"], check=False).returncode:
        pytest.skip("no process namespace (unshare -rpf)")
    return prefix


@pytest.mark.parametrize("when", ["before", "after_in_parent"])
def test_a_signal_that_arrives_during_the_fork_reaches_the_command(inside: list[str], when: str) -> None:
    program = SIGNALED_DURING_FORK.format(when=when)
    assert subprocess.run([*inside, sys.executable, "-c", program], check=False).returncode == 128 + signal.SIGTERM


def test_pid_1_reaps_orphans_and_forwards_signals_and_the_exit_code(inside: list[str]) -> None:
    with subprocess.Popen([*inside, sys.executable, "-c", COMMAND], stdout=subprocess.PIPE, text=True) as container:
        assert container.stdout is not None
        assert container.stdout.readline() == "left\n"
        [first] = psutil.Process(container.pid).children()
        until(lambda: len(first.children()) <= 1, f"not reaped: {first.children()}", 10)
        first.send_signal(signal.SIGTERM)
        assert container.wait(10) == 7


@pytest.mark.parametrize("is_pid_1", [True, False])
def test_the_last_will_has_run_when_the_first_process_exits(inside: list[str], tmp_path: Path, is_pid_1: bool) -> None:
    command = [*(inside if is_pid_1 else []), sys.executable, "-c", KILLED_WITH_A_WILL, str(tmp_path / "will")]
    environment = os.environ | ({} if is_pid_1 else {"QUORATE_INIT": "1"})
    assert subprocess.run(command, env=environment, check=False).returncode == 128 + signal.SIGKILL
    assert (tmp_path / "will").exists()
