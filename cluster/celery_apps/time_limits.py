"""Enforces the soft and the hard time limit of one run on the main thread.

They differ from call to call, so a handler's `timeout_s` cannot express them. Timer threads send real-time signals,
which leaves SIGALRM to the task.
"""

from __future__ import annotations

import ctypes
import faulthandler
import os
import signal
import struct
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from types import FrameType

import psutil
from billiard.exceptions import SoftTimeLimitExceeded

EXIT_AFTER_S = 5.0  # if the task is still running this long after its hard limit, the process is killed
AFTER_S_MAX = 1e9
KILL_SIGNAL = signal.SIGRTMAX  # nothing else sends it, so the exit status records the cause


class HardTimeLimit(BaseException):
    """Raised inside a task at its hard time limit."""


@contextmanager
def time_limits(soft_s: float | None, hard_s: float | None, on_soft: Callable[[], object]) -> Iterator[None]:
    """Raise `SoftTimeLimitExceeded` and `HardTimeLimit` in the block. `on_soft` is called first, on another thread."""
    if not (soft_s or hard_s):
        yield
        return
    soft, hard, process = signal.SIGRTMIN, signal.SIGRTMIN + 1, psutil.Process()
    thread, is_running, earlier_programs = threading.get_ident(), True, set(_programs(process) if hard_s else ())

    def interrupt(number: int, frame: FrameType | None) -> None:
        if is_running and number == soft:
            raise SoftTimeLimitExceeded
        if is_running:
            for program in set(_programs(process)) - earlier_programs:
                with suppress(psutil.Error):
                    program.kill()
            raise HardTimeLimit

    def expire(number: int) -> None:
        try:
            if number == soft:
                on_soft()
        finally:
            signal.pthread_kill(thread, number)

    timers = [
        threading.Timer(after_s, expire, [number]) for after_s, number in ((soft_s, soft), (hard_s, hard)) if after_s
    ]
    for number in (soft, hard):
        signal.signal(number, interrupt)
    if hard_s:
        _kill_after(hard_s + EXIT_AFTER_S)
    try:
        for timer in timers:
            timer.start()
        yield
    finally:
        is_running = False
        if os.getpid() == process.pid:  # a child that the task has forked has none of these timers
            if hard_s:
                _kill_after(0.0)
            for timer in timers:
                timer.cancel()


def was_killed_by_limit(error: str) -> bool:
    """Return whether the error of a dead task says that its process was killed for ignoring the hard time limit."""
    return f"signal {KILL_SIGNAL.name}" in error


def _kill_after(after_s: float) -> None:
    """Have the kernel kill this process later, which also ends C code that holds the GIL. 0 cancels that."""
    library, timer = _kernel_timer(os.getpid())
    seconds, nanoseconds = divmod(int(min(after_s, AFTER_S_MAX) * 1e9), 10**9)
    if library.timer_settime(timer, 0, struct.pack("4l", 0, 0, seconds, nanoseconds), None):  # struct itimerspec
        raise OSError(ctypes.get_errno(), "the timer for the hard time limit cannot be set")


@cache
def _kernel_timer(pid: int) -> tuple[ctypes.CDLL, ctypes.c_void_p]:
    """Create the POSIX timer of this process. Its signal prints the stacks first."""
    library, timer = ctypes.CDLL("librt.so.1", use_errno=True), ctypes.c_void_p()
    signal.signal(KILL_SIGNAL, signal.SIG_DFL)
    faulthandler.register(KILL_SIGNAL, file=sys.__stderr__ or sys.stderr, chain=True)
    event = struct.pack("Pii", 0, KILL_SIGNAL, 0).ljust(64, b"\0")  # struct sigevent, with SIGEV_SIGNAL
    if library.timer_create(time.CLOCK_MONOTONIC, event, ctypes.byref(timer)):
        raise OSError(ctypes.get_errno(), "the timer for the hard time limit cannot be created")
    return library, timer


def _programs(process: psutil.Process) -> list[psutil.Process]:
    """Return the descendants of the process, without the cost of searching if it has no child."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return []
    return process.children(recursive=True)
