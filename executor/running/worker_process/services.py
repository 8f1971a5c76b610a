"""The components that a worker process needs to run tasks, whether one at a time, in threads or in an event loop.

A `row` is a task's index in the slot table. A *submitted function* is a plain function that was passed to
`Executor.submit`, and is imported on first use.
"""

from __future__ import annotations

import math
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from itertools import repeat

from quorate.executor.running.ipc.frames import BACKGROUND_S, FrameReader
from quorate.executor.running.ipc.receiving import receive_bytes
from quorate.executor.running.ipc.slot_table import SlotTable
from quorate.executor.running.worker_process.calls import CallResolver, HandlerCall, TaskExpired
from quorate.executor.running.worker_process.fork_guard import ForkGuard
from quorate.executor.running.worker_process.lease_watch import LeaseWatch
from quorate.executor.running.worker_process.reporting.output import Output
from quorate.executor.running.worker_process.reporting.result_sender import ResultSender
from quorate.executor.running.worker_process.side_thread import SideThread
from quorate.executor.running.worker_process.task_context import TaskContext
from quorate.executor.running.worker_process.task_programs import TaskPrograms
from quorate.executor.running.worker_process.task_threads import TaskThreads
from quorate.executor.values.current_task import CURRENT_TASK
from quorate.executor.values.task import Task

IMPORT_S = 60.0  # how long importing a submitted function may take before it counts toward the task's run time
POLL_S = 0.02  # interval between checks whether threads have ended

NumberedTasks = tuple[int, list[Task]]  # the number of the first task, and the tasks


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerServices:
    """A worker's components.

    Attributes:
        data_socket: Carries tasks and results.
        resolver: Looks up the function for a task.
        results: Buffers results and sends them to the node.
        output: Captures what handlers print.
        side_thread: The thread that receives the node's commands and sends heartbeats.
        leases: Ends the process if a task outlives its lease.
        fork_guard: Detects that a handler has forked this process.
        programs: Kills the programs of an interrupted task.
        threads: Knows the threads that each task has started.
    """

    data_socket: socket.socket
    slot_table: SlotTable
    resolver: CallResolver
    results: ResultSender
    output: Output
    side_thread: SideThread
    leases: LeaseWatch
    fork_guard: ForkGuard
    programs: TaskPrograms
    threads: TaskThreads
    _reader: FrameReader = field(init=False, default_factory=lambda: FrameReader(nested_tuples=True))
    # By `id`: tasks whose threads still run.
    _interrupted: dict[int, Task] = field(init=False, default_factory=dict)

    def receive(self) -> Iterator[NumberedTasks]:
        """Yield batches of tasks until the node closes the socket or `drain` is called."""
        while data := receive_bytes(self.data_socket):
            yield from self.batches(data)

    def batches(self, data: bytes) -> Iterator[NumberedTasks]:
        """Yield the batches of tasks that `data` completes, and record the submitted functions that it announces."""
        for message in self._reader.feed(data):
            if message[0] == "run":
                _, first_number, tasks = message
                self.side_thread.tasks_arrived()
                yield first_number, list(map(tuple.__new__, repeat(Task), tasks))  # faster than `Task._make`
            elif message[0] == "load":
                self.resolver.announce(message[1])

    def drain(self) -> None:
        """Stop receiving tasks, so that `receive` ends after those that have already arrived."""
        self.data_socket.shutdown(socket.SHUT_RD)

    def find_call(self, row: int, handler: str, kind: str) -> HandlerCall:
        """Look up a task's call, which may import the module of a submitted function.

        The row's start time is set in the future during the lookup. A slow import then does not look like a long task,
        but a crash is still attributed to the task.
        """
        call = self.resolver.peek(handler, kind)
        if call is None:
            self.slot_table.starts[row] = time.monotonic() + IMPORT_S
            call = self.resolver.find(handler, kind)
            self.slot_table.starts[row] = time.monotonic()
        return call

    def task_context(self, number: int, task: Task, call: HandlerCall, is_cancelled: Callable[[], bool]) -> TaskContext:
        """Return the context of one run, connected to this worker's progress and cost reports."""
        return TaskContext(number, task, call.retry, self.side_thread, self.results.costs, is_cancelled)

    def admit(self, row: int, lease: int, expires_ms: int) -> None:
        """Raise `TaskExpired` or `LeaseNotHeld` if the task must not start. Call this just before its handler."""
        if expires_ms:
            late_s = time.time() - expires_ms / 1000
            if late_s >= 0:
                raise TaskExpired(f"the task was skipped because it had not begun when it expired, {late_s:.3g} s ago")
        if lease:
            self.leases.enter(row, lease)

    def has_stopped(self, task: Task) -> bool:
        """Kill the programs of an interrupted task, and return whether its threads have ended too."""
        has_threads = self.threads.has_any(task)  # first, because a thread can start another program
        self.programs.kill(task)
        if has_threads:
            self._interrupted[id(task)] = task
        else:
            self._interrupted.pop(id(task), None)
        return not has_threads

    def abandon(self, task: Task) -> None:
        """Kill the programs of a task that ignores its interrupt. Its threads do not delay the worker's exit."""
        self._interrupted[id(task)] = task
        self.programs.kill(task)

    def await_stop(self, task: Task, timeout_s: float = math.inf) -> bool:
        """Block until `has_stopped` is true or the timeout expires, and return its last answer."""
        until_s = time.monotonic() + timeout_s
        while not (has_stopped := self.has_stopped(task)) and time.monotonic() < until_s:
            time.sleep(POLL_S)
        return has_stopped

    def await_background_threads(self) -> None:
        """Before the worker exits, wait for the threads that finished tasks have left, as Python does at its exit."""
        until_s = time.monotonic() + BACKGROUND_S
        while self.threads.delay_exit(self._interrupted.copy().values()):
            if time.monotonic() >= min(until_s, self.side_thread.exit_by_s):
                print("the worker exits although threads that its tasks started are still running", file=sys.stderr)
                return
            time.sleep(POLL_S)


def variables_for(task: Task) -> Context:
    """Return a copy of the caller's context variables, in which one run of the task takes place."""
    variables = copy_context()
    variables.run(CURRENT_TASK.set, task)
    return variables
