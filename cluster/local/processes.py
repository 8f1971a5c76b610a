"""Signals and waits for processes that need not be children of this one, using psutil."""

from __future__ import annotations

import signal
import time
from collections.abc import Sequence

import psutil

RETRY_S = 0.01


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
    try:
        process.send_signal(signum)
    except psutil.NoSuchProcess:
        return
