"""Enforces the soft and the hard time limit of one run on the main thread.

They differ from call to call, so a handler's `timeout_s` cannot express them. Timer threads send real-time signals,
which leaves SIGALRM to the task.
"""

from __future__ import annotations

import faulthandler
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType

import psutil
from billiard.exceptions import SoftTimeLimitExceeded

EXIT_AFTER_S = 5.0  # if the task is still running this long after its hard limit, the process exits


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
    if hard_s:  # this watchdog needs no GIL, so it also ends C code that never returns
        faulthandler.dump_traceback_later(hard_s + EXIT_AFTER_S, exit=True, file=sys.__stderr__ or sys.stderr)
    try:
        for timer in timers:
            timer.start()
        yield
    finally:
        is_running = False
        if os.getpid() == process.pid:  # a child that the task has forked has none of these threads
            faulthandler.cancel_dump_traceback_later()
            for timer in timers:
                timer.cancel()


def _programs(process: psutil.Process) -> list[psutil.Process]:
    """Return the descendants of the process, without the cost of searching if it has no child."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return []
    return process.children(recursive=True)
