"""Reaps orphaned processes and forwards signals when the command is PID 1, as in a container (shell).

The command itself continues in a child process. Otherwise, waiting for any process would consume the exit statuses that
other parts of the node wait for.
"""

from __future__ import annotations

import os
import signal
import sys
from types import FrameType

PASSED_ON = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


def divide_duties() -> None:
    """Fork if this is PID 1, and return only in the process that runs the command. Call it before starting threads."""
    if os.getpid() != 1:
        return
    command: int = 0
    early: list[int] = []

    def pass_on(number: int, frame: FrameType | None) -> None:
        if command:
            os.kill(command, number)
        else:
            early.append(number)

    before = {int(number): signal.signal(number, pass_on) for number in PASSED_ON}
    command = os.fork()
    if command == 0:
        for each, handler in before.items():
            signal.signal(each, handler)
        for each in early:
            os.kill(os.getpid(), each)
        return
    while True:
        pid, status = os.wait()
        if pid == command:
            code = os.waitstatus_to_exitcode(status)
            sys.stdout.flush()
            os._exit(code if code >= 0 else 128 - code)
