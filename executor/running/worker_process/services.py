"""The components that a worker process needs to run tasks, whether one at a time, in threads or in an event loop.

A `row` is a task's index in the slot table. A *submitted function* is a plain function that was passed to
`Executor.submit`, and is imported on first use.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from quorate.executor.running.ipc.frames import FrameReader, Message
from quorate.executor.running.ipc.receiving import receive_bytes
from quorate.executor.running.ipc.slot_table import SlotTable
from quorate.executor.running.worker_process.calls import CallResolver, HandlerCall, TaskExpired
from quorate.executor.running.worker_process.fork_guard import ForkGuard
from quorate.executor.running.worker_process.lease_watch import LeaseWatch
from quorate.executor.running.worker_process.reporting.output import Output
from quorate.executor.running.worker_process.reporting.result_sender import ResultSender
from quorate.executor.running.worker_process.side_thread import SideThread
from quorate.executor.running.worker_process.task_programs import TaskPrograms

IMPORT_S = 60.0  # how long importing a submitted function may take before it counts toward the task's run time

NumberedTasks = tuple[int, list[list[Any]]]  # number of the first task, and the fields of each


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

    def receive(self) -> Iterator[NumberedTasks]:
        """Yield batches of tasks until the node closes the socket or `drain` is called."""
        reader = FrameReader()
        while data := receive_bytes(self.data_socket):
            yield from self.batches(reader.feed(data))

    def batches(self, messages: Iterable[Message]) -> Iterator[NumberedTasks]:
        """Yield the batches of tasks in `messages`, and record the submitted functions that they announce."""
        for message in messages:
            if message[0] == "run":
                first_number, tasks = message[1], message[2]
                yield first_number, tasks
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

    def admit(self, row: int, lease: int, expires_ms: int) -> None:
        """Raise `TaskExpired` or `LeaseNotHeld` if the task must not start. Call this just before its handler."""
        if expires_ms:
            late_s = time.time() - expires_ms / 1000
            if late_s >= 0:
                raise TaskExpired(f"the task was skipped because it had not begun when it expired, {late_s:.3g} s ago")
        if lease:
            self.leases.enter(row, lease)
