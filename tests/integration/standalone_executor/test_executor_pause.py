"""A process that was suspended for a while does not conclude that its executor thread is dead."""

from __future__ import annotations

import signal
import subprocess
import sys
import time

import pytest

pytestmark = [pytest.mark.timeout(60), pytest.mark.slow]

ANSWER_S = 3.0
PROGRAM = f"""
import sys, time
from quorate.executor import Executor
from quorate.executor.engine import intake

intake.ANSWER_S = {ANSWER_S}


def take_a_while():
    for _ in range(10):  # so that it is not over when the process goes on
        time.sleep(0.03)


with Executor(workers=1) as executor:
    assert executor.submit(abs, -7).result(20) == 7
    print("ready", flush=True)
    began = time.monotonic()
    while time.monotonic() - began < {2 * ANSWER_S}:
        executor._intake.call(take_a_while)
"""


def test_a_call_to_the_executor_survives_a_process_suspension() -> None:
    with subprocess.Popen([sys.executable, "-c", PROGRAM], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as program:
        assert program.stdout is not None
        assert program.stderr is not None
        assert program.stdout.readline() == b"ready\n"
        time.sleep(0.5)
        program.send_signal(signal.SIGSTOP)
        time.sleep(ANSWER_S + 1)
        program.send_signal(signal.SIGCONT)
        said = program.stderr.read().decode()
    assert program.returncode == 0, said
