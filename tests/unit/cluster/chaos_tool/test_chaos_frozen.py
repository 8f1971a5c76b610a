"""The end of a silenced machine, whose workers must not run again."""

from __future__ import annotations

import subprocess
import sys

import psutil

from quorate.cluster.chaos.injection.deployment_faults import kill_frozen
from tests.waiting import until

# As under `nohup`, the worker survives the SIGHUP that the kernel sends before SIGCONT.
PARENT_AND_WORKER = """
import os, signal, sys
signal.signal(signal.SIGHUP, signal.SIG_IGN)
if not os.fork():
    os.setpgid(0, 0)
    print(os.getpid(), flush=True)
sys.stdin.read()
"""


def test_no_frozen_process_resumes_while_the_others_are_killed():
    class Awaited(psutil.Process):
        """Waits for each signal to take effect, as happens by chance on a busy machine."""

        def send_signal(self, number):
            assert self.status() == psutil.STATUS_STOPPED
            super().send_signal(number)
            until(lambda: self.status() == psutil.STATUS_ZOMBIE, "the process has exited")

    command = [sys.executable, "-c", PARENT_AND_WORKER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as parent:
        frozen = [Awaited(parent.pid), Awaited(int(parent.stdout.readline()))]
        for process in frozen:
            psutil.Process(process.pid).suspend()
        until(lambda: all(process.status() == psutil.STATUS_STOPPED for process in frozen), "both are stopped")
        kill_frozen(frozen)
    assert parent.returncode == -9
