"""Records which task has started each program, and kills a task's programs if it is interrupted.

The kernel cannot tell which thread or coroutine a program belongs to, so `subprocess.Popen` is wrapped to record it.
That also covers `subprocess.run` and asyncio's subprocesses. A program with a session of its own is left alone, and so
is one that a start hook has started.
"""

from __future__ import annotations

import functools
import subprocess
from collections.abc import Iterable
from typing import Any

from quorate.executor.running.worker_process.process_tree import Process, descendants, kill_trees, read_process
from quorate.executor.running.worker_process.reporting.output import Output
from quorate.executor.values.current_task import CURRENT_TASK
from quorate.executor.values.task import Task

PRUNE_AT_MIN = 64


class TaskPrograms:
    """The programs of a worker's tasks. A task is identified by its list of fields. Any thread can use this."""

    def __init__(self, output: Output) -> None:
        self._output = output  # in a process with one task, knows that task in every thread and greenlet
        self._owners: dict[int, tuple[Process, Task]] = {}  # by process ID
        self._prune_at = PRUNE_AT_MIN

    def install(self) -> None:
        """Start recording the programs of tasks."""
        start, send_signal = subprocess.Popen.__init__, subprocess.Popen.send_signal

        @functools.wraps(start)
        def recording_start(program: subprocess.Popen[Any], /, *args: Any, **kwargs: Any) -> None:
            try:
                start(program, *args, **kwargs)
            finally:  # also if an interrupt arrives just after the fork
                capture, pid = self._output.current, getattr(program, "pid", None)
                task = CURRENT_TASK.get() or (capture and capture.task)
                if task and pid and (process := read_process(pid)):
                    self._record([process], task)

        @functools.wraps(send_signal)
        def recording_signal(program: subprocess.Popen[Any], sig: int) -> None:
            # After an interrupt, `subprocess.run` kills only the shell. Its children could then no longer be found.
            if owner := self._owners.get(program.pid):
                self._record(descendants(program.pid, in_session=True), owner[1])
            send_signal(program, sig)

        subprocess.Popen.__init__ = recording_start  # type: ignore[method-assign,assignment]
        subprocess.Popen.send_signal = recording_signal  # type: ignore[method-assign,assignment]

    def starter(self, program: Process) -> int | None:
        """Return the `seq` of the task that has started the program, or `None` if no task has."""
        process, task = self._owners.get(program.pid, (program, None))
        return task.seq if task and process.start_tick == program.start_tick else None

    def kill(self, task: Task) -> None:
        """Kill the task's programs and their descendants."""
        kill_trees(process for process, owner in self._owners.copy().values() if owner is task and _is_alive(process))

    def _record(self, processes: Iterable[Process], task: Task) -> None:
        for process in processes:
            self._owners[process.pid] = process, task
        if len(self._owners) >= self._prune_at:
            for process, _ in self._owners.copy().values():
                if not _is_alive(process):
                    self._owners.pop(process.pid, None)
            self._prune_at = max(PRUNE_AT_MIN, 2 * len(self._owners))


def _is_alive(process: Process) -> bool:
    now = read_process(process.pid)
    return now is not None and now.start_tick == process.start_tick
