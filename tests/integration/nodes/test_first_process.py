"""`quorate` as the only command of a container: process 1 of its namespace."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import time

import psutil
import pytest

pytestmark = [pytest.mark.integration, pytest.mark.timeout(60)]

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


def test_pid_1_reaps_orphans_and_forwards_signals_and_the_exit_code() -> None:
    inside = ["unshare", "-rpf", "--kill-child"]
    if shutil.which("unshare") is None or subprocess.run([*inside, "true"], check=False).returncode:
        pytest.skip("no process namespace (unshare -rpf)")
    with subprocess.Popen([*inside, sys.executable, "-c", COMMAND], stdout=subprocess.PIPE, text=True) as container:
        assert container.stdout is not None
        assert container.stdout.readline() == "left\n"
        [first] = psutil.Process(container.pid).children()
        deadline = time.monotonic() + 10
        while len(first.children()) > 1:
            assert time.monotonic() < deadline, f"not reaped: {first.children()}"
            time.sleep(0.05)
        first.send_signal(signal.SIGTERM)
        assert container.wait(10) == 7
