"""Reaps orphaned processes and forwards signals when the command is PID 1, as in a container.

PID 1 forks, and the command continues in the child. If both were one process, the `os.wait` that reaps orphans would
also consume the exit statuses of the command's own subprocesses.
"""

from __future__ import annotations

import os
import signal
import sys


def fork_if_pid_1() -> None:
    """Fork if this is PID 1, and return only in the process that runs the command. Call it before starting threads."""
    if os.getpid() != 1:
        return
    # Not a module constant, because Windows lacks most of these.
    forwarded = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
    # A signal that arrives during the fork stays pending until the parent knows where to forward it.
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, forwarded)
    child_pid = os.fork()
    if child_pid:
        for signum in forwarded:
            signal.signal(signum, lambda received, _frame: os.kill(child_pid, received))
    signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
    if child_pid == 0:
        return
    while True:
        pid, status = os.wait()
        if pid == child_pid:
            code = os.waitstatus_to_exitcode(status)
            sys.stdout.flush()
            os._exit(code if code >= 0 else 128 - code)  # as in a shell, death by signal N becomes 128 + N
