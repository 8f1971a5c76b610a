"""Reads what a worker process and the programs that it has started are doing, from `/proc`."""

from __future__ import annotations

import contextlib
import mmap
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

# Positions in `/proc/<pid>/stat`, counted from the field after the program's name.
STATE, PARENT, SESSION, CPU_TICKS, THREADS, START_TICK = 0, 1, 3, slice(11, 15), 17, 19


class Process(NamedTuple):
    """A reading of one process. `cpu_s` includes its children that have ended."""

    pid: int
    start_tick: int  # tells it from a later process with the same ID
    parent: int
    session: int
    is_runnable: bool  # any of its threads
    cpu_s: float


def read_process(pid: int) -> Process | None:
    """Return a reading of the process, or `None` if it is gone."""
    try:
        fields = _stat(f"/proc/{pid}")
        cpu_s = sum(map(int, fields[CPU_TICKS])) / os.sysconf("SC_CLK_TCK")
        is_runnable = fields[STATE] == b"R" or (int(fields[THREADS]) > 1 and _has_runnable_thread(pid))
        return Process(pid, int(fields[START_TICK]), int(fields[PARENT]), int(fields[SESSION]), is_runnable, cpu_s)
    except (OSError, ValueError, IndexError):
        return None


def is_suspended(pid: int) -> bool:
    try:
        return _stat(f"/proc/{pid}")[STATE] == b"T"
    except (OSError, IndexError):
        return False


def _stat(directory: str) -> list[bytes]:
    return Path(directory, "stat").read_bytes().rpartition(b")")[2].split()


def _has_runnable_thread(pid: int) -> bool:
    for thread in os.listdir(f"/proc/{pid}/task"):
        with contextlib.suppress(OSError, IndexError):
            if _stat(f"/proc/{pid}/task/{thread}")[STATE] == b"R":
                return True
    return False


def descendants(pid: int, *, in_session: bool = False) -> Iterator[Process]:
    """Yield a process's descendants, parents first. With `in_session`, skip those outside this process's session."""
    session, parents = os.getsid(0), [pid]
    while parents:
        for child in filter(None, map(read_process, children(parents.pop()))):
            if child.session == session or not in_session:
                parents.append(child.pid)
                yield child


def kill_trees(roots: Iterable[Process]) -> None:
    """Kill processes and their descendants, except for those that have left this process's session.

    Each is suspended before its children are listed, so that it cannot start another one that would be missed.
    """
    session, found = os.getsid(0), list(roots)
    stopped: set[int] = set()
    while found:
        process = found.pop()
        if process.session == session and process.pid not in stopped:
            stopped.add(process.pid)
            _send(process.pid, signal.SIGSTOP)
            found += filter(None, map(read_process, children(process.pid)))
    for pid in stopped:
        _send(pid, signal.SIGKILL)


def _send(pid: int, number: int) -> None:
    with contextlib.suppress(OSError):
        os.kill(pid, number)


def children(pid: int) -> Iterator[int]:
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                yield from map(int, Path(f"/proc/{pid}/task/{thread}/children").read_bytes().split())


def resident_bytes(pid: int) -> int:
    """Return a process's resident memory without shared and file-backed pages, such as a mapped model."""
    try:
        with open(f"/proc/{pid}/statm", "rb", buffering=0) as statm:
            _, resident, shared, *_ = map(int, statm.read().split())
    except (OSError, ValueError):
        return 0
    return (resident - shared) * mmap.PAGESIZE


class TreeUsage(NamedTuple):
    """What a worker and its programs use.

    Attributes:
        busy_cores: How many cores they have used or waited for since the last reading.
        programs_bytes: The memory of all programs.
        tasks: `(seq, memory in bytes, runnable programs)` for each task that has programs.
    """

    busy_cores: float
    programs_bytes: int
    tasks: list[tuple[int, int, int]]


class TreeMeter:
    """Measures this process and its descendants at intervals. `starter` returns the task that has started a program."""

    def __init__(self, starter: Callable[[Process], int | None]) -> None:
        self._starter = starter
        self.restart()

    def restart(self) -> None:
        """Leave the time until now out of the next reading."""
        self._read_s, self._busy_s = time.monotonic(), _own_busy_s()

    def read(self) -> TreeUsage:
        programs = list(descendants(os.getpid())) if _has_children() else []
        now, busy_s = time.monotonic(), _own_busy_s() + sum(program.cpu_s for program in programs)
        busy_cores = (busy_s - self._busy_s) / max(now - self._read_s, 1e-3)
        self._read_s, self._busy_s = now, busy_s
        # On an overloaded machine, a program that computes gets little CPU time, but it is runnable.
        busy_cores = max(busy_cores, sum(program.is_runnable for program in programs))
        task_of: dict[int, int | None] = {}
        memory: Counter[int | None] = Counter()
        runnable: Counter[int | None] = Counter()
        for program in programs:
            seq = task_of[program.pid] = task_of.get(program.parent, self._starter(program))
            memory[seq] += resident_bytes(program.pid)
            runnable[seq] += program.is_runnable
        tasks = [(seq, memory[seq], runnable[seq]) for seq in memory if seq is not None]
        return TreeUsage(float(busy_cores), memory.total(), tasks)


def _own_busy_s() -> float:
    """Return the CPU time of this process and its ended children, plus its main thread's wait for a core."""
    times, run_queue_s = os.times(), 0.0
    with contextlib.suppress(OSError):
        run_queue_s = int(Path("/proc/self/schedstat").read_bytes().split()[1]) / 1e9
    return time.process_time() + times.children_user + times.children_system + run_queue_s


def _has_children() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # leaves an ended child for its owner to reap
    except ChildProcessError:
        return False
    return True
