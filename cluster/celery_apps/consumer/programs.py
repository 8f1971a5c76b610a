"""Finds and kills the processes of a Celery worker's tasks, including the programs that they have started.

A *runner* is what Celery calls a task's `worker_pid`: a process of the pool, a greenlet, or Celery's main process.
A program's parent may have exited, and greenlets share one parent, so its environment has the ID of Celery's main
process, a colon, and its runner. As under Quorate's executor, a program that has left the session is spared.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import psutil

from quorate.cluster.celery_apps.consumer.links import RUNNER_VARIABLE
from quorate.executor.internal_api import Process, children, kill_trees, read_process

EXIT_SIGNAL = 63  # a real-time signal, and the exit status that it causes


def prepare_celery(*, is_green: bool) -> None:
    """In Celery's main process, before its pool starts, make it possible to kill it and its tasks."""
    celery_pid = os.getpid()
    os.environ[RUNNER_VARIABLE] = own = f"{celery_pid}:{celery_pid}"

    def mark_child() -> None:
        if os.environ.get(RUNNER_VARIABLE) == own:
            runner = id(import_module("greenlet").getcurrent()) if is_green else os.getpid()
            os.environ[RUNNER_VARIABLE] = f"{celery_pid}:{runner}"

    os.register_at_fork(after_in_child=mark_child)
    if celery_pid == 1:  # it ignores SIGKILL from its container, and a Python handler would wait for the GIL
        library = ctypes.CDLL(None)
        library.signal(EXIT_SIGNAL, library["_exit"])


def programs_of(celery_pid: int, runner: int | None) -> list[Process]:
    """Return the programs of a runner other than the main process, or with None those of all runners."""
    entry = (f"\0{RUNNER_VARIABLE}={celery_pid}:" + ("" if runner is None else f"{runner}\0")).encode()
    found = set(children(runner)) if runner else set()
    for pid in psutil.pids():
        with suppress(OSError):
            if entry in b"\0" + Path(f"/proc/{pid}/environ").read_bytes():
                found.add(pid)
    return [*filter(None, map(read_process, found - {celery_pid, runner, os.getpid()}))]


def kill_pool_process(celery_pid: int, pid: int, seen_s: float) -> None:
    """Kill a process of the pool and its programs. It existed at `seen_s`, so a younger one has only reused its ID."""
    seen_tick = (time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic() + seen_s) * os.sysconf("SC_CLK_TCK")
    if (process := read_process(pid)) is None or process.start_tick <= seen_tick + 1:
        kill_trees(filter(None, [process, *programs_of(celery_pid, pid)]))


def kill_celery(celery: psutil.Process, spared: Collection[int], why: str) -> None:
    """Kill Celery's main process, its descendants except for `spared` children, and all programs of its tasks."""
    roots: list[Process | None] = []
    with suppress(psutil.Error):
        if celery.status() != psutil.STATUS_ZOMBIE:
            with suppress(OSError):
                print(f"quorate: killing the worker: {why}", file=sys.stderr, flush=True)
            celery.suspend()  # or it would replace the processes of its pool
            roots += map(read_process, set(children(celery.pid)) - {*spared, os.getpid()})
    kill_trees(filter(None, [*roots, *programs_of(celery.pid, None)]))
    with suppress(psutil.Error):
        celery.send_signal(EXIT_SIGNAL if celery.pid == 1 else signal.SIGKILL)
