"""An executor keeps working while its process is temporarily out of file descriptors."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.timeout(60)

PREFACE = '''
import os, resource, time
from quorate.executor import Executor

LIMIT = resource.getrlimit(resource.RLIMIT_NOFILE)


def use_up():
    """All that may be open is open. -> what to close again."""
    highest = max(map(int, os.listdir("/proc/self/fd")))
    resource.setrlimit(resource.RLIMIT_NOFILE, (highest + 1, LIMIT[1]))
    held = []
    while True:
        try:
            held.append(os.dup(0))
        except OSError:
            return held


def give_back(held):
    for descriptor in held:
        os.close(descriptor)
    resource.setrlimit(resource.RLIMIT_NOFILE, LIMIT)
'''
GOES_ON = """
from quorate.executor.running.system.gauges import Gauges

with Executor(workers=1) as executor:
    assert executor.submit(os.getpid).result(20) != os.getpid()
    held = use_up()
    looked, known = [], Gauges.memory
    Gauges.memory = lambda self, runners: looked.append(known(self, runners)) or looked[-1]
    deadline = time.monotonic() + 20
    while len(looked) < 2 and time.monotonic() < deadline:
        assert executor.submit(abs, -7).result(20) == 7
    give_back(held)
    assert len(looked) >= 2, looked
"""
HEARS_THE_END = """
import select, signal
from quorate.executor.handlers.source import of_modules
from quorate.executor.scheduling.pools.instructions import Start
from quorate.executor.running.runners.supervisor import RunnerSupervisor
from quorate.executor.values.task import Form

supervisor = RunnerSupervisor(os.pipe()[0])
supervisor.ensure_fork_server(time.monotonic())
supervisor.start(Start(runner=1, form=Form.PROCESS, slots=1, source=of_modules(())), time.monotonic())
select.select([supervisor._server.socket], [], [], 30)  # the process is there, and its descriptor on its way
held = use_up()
supervisor.wait(10, time.monotonic)
give_back(held)
[runner] = supervisor.runners.values()
assert runner.pid
os.kill(runner.pid, signal.SIGKILL)
deadline = time.monotonic() + 20
while not supervisor.take_exited(time.monotonic()):
    assert time.monotonic() < deadline, "nobody heard that the worker process ended"
    supervisor.wait(0.1, time.monotonic)
supervisor.close()
"""


@pytest.mark.parametrize("program", [GOES_ON, HEARS_THE_END], ids=["it goes on", "it hears the end of a process"])
def test_executor_survives_running_out_of_file_descriptors(program: str, tmp_path: Path) -> None:
    ended = subprocess.run(
        [sys.executable, "-c", PREFACE + program], cwd=tmp_path, capture_output=True, text=True, timeout=50, check=False
    )
    assert ended.returncode == 0, ended.stderr
