"""Acts as the init process of a container or a systemd service: reaps orphans, forwards signals and outlives the node.

The process forks, and the command continues in the child. If both were one process, the `os.wait` that reaps orphans
would also consume the exit statuses of the command's own subprocesses.

When the first process exits, the kernel or systemd kills all others. After a failure of the command, it therefore waits
for them, so that a node's last will can run.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from contextlib import suppress

INIT_VARIABLE = "QUORATE_INIT"  # "1" asks for this behavior in a process other than PID 1
LAST_WILL_S = 10.0  # the node's lease has expired by then
POLL_S = 0.02
PR_SET_CHILD_SUBREAPER = 36


def fork_if_pid_1() -> None:
    """Fork if this is PID 1 or `INIT_VARIABLE` is set, and return only in the child. Call it before starting threads."""
    is_requested = os.environ.pop(INIT_VARIABLE, "") == "1"  # removed, so that other commands do not inherit it
    if os.getpid() != 1:
        if not is_requested or sys.platform != "linux":
            return
        import ctypes

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))  # adopt orphans, as PID 1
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
    # The command is reaped only once forwarding has stopped, so that no signal goes to a missing or reused pid.
    while (exited := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT)) and exited.si_pid != child_pid:
        os.waitpid(exited.si_pid, 0)
    signal.pthread_sigmask(signal.SIG_BLOCK, forwarded)
    code = os.waitstatus_to_exitcode(os.waitpid(child_pid, 0)[1])
    if code:
        _wait_for_orphans()
    sys.stdout.flush()
    os._exit(code if code >= 0 else 128 - code)  # as in a shell, death by signal N becomes 128 + N


def _wait_for_orphans() -> None:
    """Reap children until none is left or `LAST_WILL_S` has passed."""
    deadline = time.monotonic() + LAST_WILL_S
    with suppress(ChildProcessError):
        while time.monotonic() < deadline:
            if not os.waitpid(-1, os.WNOHANG)[0]:
                time.sleep(POLL_S)
