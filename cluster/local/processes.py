"""Signals and waits for processes that need not be children of this one, using psutil."""

from __future__ import annotations

import signal
import time
from collections.abc import Sequence
from contextlib import suppress

import psutil

RETRY_S = 0.01
START_TIME_TOLERANCE_S = 1.5  # a process whose start time differs by more has only reused the PID


def await_exits(processes: Sequence[psutil.Process], timeout_s: float) -> list[psutil.Process]:
    """Wait for the processes to exit, and return those that are still running after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return psutil.wait_procs(processes, timeout=max(0.0, deadline - time.monotonic()))[1]
        except FileNotFoundError:  # Linux 6.15 and later raise this for a process that is being reaped
            time.sleep(RETRY_S)


def children_of(process: psutil.Process) -> list[psutil.Process]:
    try:
        return process.children(recursive=True)
    except psutil.NoSuchProcess:
        return []


def send_signal(process: psutil.Process, signum: signal.Signals) -> None:
    with suppress(psutil.NoSuchProcess):
        process.send_signal(signum)


def running_process(pid: int, started_s: float) -> psutil.Process | None:
    """Return the process with this ID and start time, or None if it has exited."""
    with suppress(psutil.Error):
        if pid > 0 and abs((process := psutil.Process(pid)).create_time() - started_s) <= START_TIME_TOLERANCE_S:
            return process if is_alive(process) else None
    return None


def is_alive(process: psutil.Process) -> bool:
    with suppress(psutil.Error):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False
