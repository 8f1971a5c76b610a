"""Fallbacks for Linux system calls that an old Python build or kernel lacks.

If Python was built against an old C library, the calls go to this machine's C library through ctypes.
`ProcessExitWatcher` covers kernels before 5.3 and containers that forbid `pidfd_open`.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import signal

PIDFD_OPEN = 434  # the system call number on every architecture
CLOSE_ON_EXEC = 1
SET_CHILD_SUBREAPER = 36  # an option of `prctl`


def memory_file(name: str) -> int:
    """Create an anonymous in-memory file and return its descriptor."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, os.MFD_CLOEXEC)
    return _checked(_libc().memfd_create(name.encode(), CLOSE_ON_EXEC))


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when the process exits."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _checked(_libc().syscall(PIDFD_OPEN, pid, 0))


def adopt_orphans() -> None:
    """Become the parent of each descendant whose own parent exits, if the kernel allows it."""
    _libc().prctl(SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def kill_process(pid: int, descriptor: int) -> None:
    """Send SIGKILL through the process's descriptor from `ProcessExitWatcher`, or by pid if that is not possible."""
    with contextlib.suppress(ProcessLookupError):
        try:
            signal.pidfd_send_signal(descriptor, signal.SIGKILL)
        except (AttributeError, OSError) as error:
            if isinstance(error, ProcessLookupError):
                raise
            os.kill(pid, signal.SIGKILL)


class ProcessExitWatcher:
    """Creates descriptors that become readable when a child or the parent of this process exits.

    Without pidfd support, a descriptor is the read end of a pipe. `poll` checks the processes and closes the write end
    after an exit, which makes the pipe readable. Such a pipe also becomes readable when this process exits.
    """

    def __init__(self) -> None:
        self._parent = os.getppid()
        self._pipes: dict[int, int] = {}  # write ends, by pid

    def descriptor(self, pid: int) -> int:
        """Return a pidfd for the process, or a pipe if the system has no pidfds."""
        try:
            return pidfd_open(pid)
        except OSError as error:
            if error.errno not in (errno.ENOSYS, errno.EPERM):
                raise
        read_end, self._pipes[pid] = os.pipe()
        return read_end

    def poll(self) -> None:
        """Poll the processes, and close the pipes of those that have exited. Call this often, and before each wait."""
        for pid in [pid for pid in self._pipes if self._has_ended(pid)]:
            os.close(self._pipes.pop(pid))

    def forget_all(self) -> None:
        """Close the inherited write ends in a forked child. Only its parent watches the processes."""
        for write_end in self._pipes.values():
            os.close(write_end)
        self._pipes.clear()

    def _has_ended(self, pid: int) -> bool:
        if pid == self._parent:
            return os.getppid() != pid  # an orphan gets a new parent
        return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None


def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _checked(descriptor: int) -> int:
    """Return the result of a C call, or raise `OSError` if it failed."""
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor
