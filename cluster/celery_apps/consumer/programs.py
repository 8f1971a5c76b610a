"""Finds and kills the processes of a Celery worker's tasks, including the programs that they have started.

A task's *runner* is a process of the pool, a greenlet, or Celery's main process. A program's parent may have
exited, so its environment has the ID of Celery's main process, a colon, and the name of its runner. As under Quorate's
executor, a program that has left the session is spared.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from importlib import import_module
from pathlib import Path
from secrets import token_hex
from weakref import WeakKeyDictionary

import psutil

from quorate.cluster.celery_apps.consumer.links import RUNNER_VARIABLE
from quorate.executor.internal_api import Process, children, kill_trees, read_process

EXIT_SIGNAL = 63  # a real-time signal, and the exit status that it causes


@dataclass(slots=True)
class _Greenlet:
    name: str = field(default_factory=lambda: token_hex(8))  # its `id` will be reused
    children: list[Process] = field(default_factory=list)


_greenlets: WeakKeyDictionary[object, _Greenlet] = WeakKeyDictionary()  # those that have forked


def prepare_celery(*, is_green: bool) -> None:
    """In Celery's main process, before its pool starts, make it possible to kill it and its tasks."""
    celery_pid = os.getpid()
    os.environ[RUNNER_VARIABLE] = own = f"{celery_pid}:{celery_pid}"

    def mark_child() -> None:
        if os.environ.get(RUNNER_VARIABLE) == own:
            os.environ[RUNNER_VARIABLE] = f"{celery_pid}:{_current_greenlet().name if is_green else os.getpid()}"

    os.register_at_fork(after_in_child=mark_child)
    if is_green:
        os.register_at_fork(before=_current_greenlet, after_in_parent=_note_child)
    if celery_pid == 1:  # it ignores SIGKILL from its container, and a Python handler would wait for the GIL
        library = ctypes.CDLL(None)
        library.signal(EXIT_SIGNAL, library["_exit"])


def _current_greenlet() -> _Greenlet:
    return _greenlets.setdefault(import_module("greenlet").getcurrent(), _Greenlet())


def _note_child() -> None:
    """Record which greenlet has forked the newest child, because that may get an environment of its own."""
    with suppress(OSError):
        newest = map(int, Path("/proc/thread-self/children").read_bytes().split()[-1:])
        greenlet = _current_greenlet()
        greenlet.children = [*filter(_exists, greenlet.children), *filter(None, map(read_process, newest))]


def _exists(process: Process) -> bool:
    return (now := read_process(process.pid)) is not None and now.start_tick == process.start_tick


def programs_of(celery_pid: int, pool_pid: int | None) -> list[Process]:
    """Return the programs of a process of the pool, or with None those of all runners."""
    found = (
        _marked(f"{celery_pid}:") if pool_pid is None else {*_marked(f"{celery_pid}:{pool_pid}\0"), *children(pool_pid)}
    )
    return [*filter(None, map(read_process, found - {celery_pid, pool_pid, os.getpid()}))]


def programs_of_greenlet(greenlet_id: int | None) -> list[Process]:
    """Return the programs of a greenlet of this process."""
    if (greenlet := next((each for key, each in _greenlets.copy().items() if id(key) == greenlet_id), None)) is None:
        return []
    marked = _marked(f"{os.getpid()}:{greenlet.name}\0")
    return [*filter(_exists, greenlet.children), *filter(None, map(read_process, marked))]


def _marked(start: str) -> set[int]:
    """Return the processes whose variable starts with this text."""
    entry, found = f"\0{RUNNER_VARIABLE}={start}".encode(), set()
    for pid in psutil.pids():
        with suppress(OSError):
            if entry in b"\0" + Path(f"/proc/{pid}/environ").read_bytes():
                found.add(pid)
    return found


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
