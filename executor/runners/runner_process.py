"""The node's side of one worker process: its sockets, its slot table, its pidfd (shell).

Used by the owner thread only; nothing here waits. Only the pidfd tells its end: a handler may close a socket, or hold it open in a copy of
the process that it forked. Until the fork server has told its pid, the process can be ended only by closing its sockets.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import signal
import socket
from collections.abc import Iterable, Sequence

from quorate.executor.handlers.source import Source
from quorate.executor.ipc.frames import Message
from quorate.executor.ipc.slot_table import TABLE_BYTES, SlotTable
from quorate.executor.ipc.worker_spec import fork_request
from quorate.executor.linux_calls import kill_process, memory_file, pidfd_open
from quorate.executor.runners.channel import Channel
from quorate.executor.runners.fork_server_client import Forked, ForkServerClient
from quorate.executor.runners.runner import Runner
from quorate.executor.runners.verdicts import LEASE_OUTLIVED, KillReason, verdicts_on
from quorate.executor.task import Form, LogForm, Status, Task

LONG_NICE = 10
CONTROL_BYTES_MAX = 262_144  # unsent; a process that reads nothing of this is stuck


class RunnerProcess(Runner):
    """`pid` 0: not forked yet."""

    def __init__(self, number: int, form: Form, slots: int, source: Source, log: LogForm | None = None) -> None:
        super().__init__(number, "the worker process 0", source, slots)
        self.form, self._log = form, log
        self.pidfd = -1
        self._theirs: list[socket.socket] = []
        self._slots_fd = memory_file("quorate-slots")
        try:
            os.ftruncate(self._slots_fd, TABLE_BYTES)
            self.table = SlotTable(mmap.mmap(self._slots_fd, TABLE_BYTES))
            pairs = [socket.socketpair() for _ in range(2)]
        except BaseException:
            os.close(self._slots_fd)
            raise
        self.data, self.control = (Channel(ours) for ours, _ in pairs)
        self.channels = self.data, self.control
        self._theirs = [theirs for _, theirs in pairs]

    def ask_for_fork(self, server: ForkServerClient) -> None:
        """Raises OSError. May be asked again, of another fork server, while `pid` is 0."""
        request = fork_request(self.number, self.form, self.slots, self.source, self._log)
        server.ask(request, [*(end.fileno() for end in self._theirs), self._slots_fd])

    def forked(self, news: Forked) -> None:
        """Raises OSError, and the process is killed, when nothing could tell its end."""
        self.pid = news.pid
        self.name = f"the worker process {self.pid}"
        self._close_theirs()  # so that there are free descriptors
        try:
            self.pidfd = news.pidfd if news.pidfd >= 0 else pidfd_open(self.pid)
        except OSError:
            kill_process(self.pid, self.pidfd)
            raise
        if self.killed is not None:
            self.end()

    @property
    def is_alive(self) -> bool:
        """It was forked, and is not known to be gone."""
        return bool(self.pid)

    def hold(self, lease: int, until_s: float) -> None:
        self.table.hold(lease, until_s)

    def send(self, first: int, tasks: Sequence[Task]) -> None:
        self.data.put(["run", first, tasks])

    def load(self, functions: Sequence[tuple[str, str, str | None]]) -> None:
        self.data.put(["load", functions])
        self.loaded.update(name for name, _, _ in functions)

    def cancel(self, number: int) -> None:
        self._control(["cancel", number])

    def recall(self, numbers: Sequence[int]) -> None:
        self._control(["recall", numbers])

    def drain(self, now: float) -> None:
        if self.draining_s is None:
            self.draining_s = now
            self._control(["drain"])

    def note_death(self, task: Task, *, is_timed_out: bool, why: str) -> None:
        self._control(["died", task.handler, task.key, task.attempt, is_timed_out, why])

    def resize(self, slots: int) -> None:
        self.slots = slots
        self._control(["resize", slots])

    def _control(self, message: Message) -> None:
        self.control.put(message)
        if len(self.control.unsent) > CONTROL_BYTES_MAX:
            self.kill(
                KillReason(number=None, status=Status.LOST, why="the worker stopped reading messages from the node")
            )

    def running(self) -> list[tuple[int, float]]:
        return self.table.running(1 if self.form.is_single else len(self.table.numbers))

    def renice(self) -> None:
        """Niceness belongs to threads, so each is told."""
        with contextlib.suppress(OSError):
            for thread in os.listdir(f"/proc/{self.pid}/task"):
                os.setpriority(os.PRIO_PROCESS, int(thread), LONG_NICE)

    def kill(self, why: KillReason) -> None:
        """Its end shows itself later, through the pidfd."""
        if self.killed is None:
            self.killed = why
            self.end()

    def end(self) -> None:
        if self.pidfd >= 0:
            kill_process(self.pid, self.pidfd)

    def settle(self, unanswered: Iterable[int]) -> list[tuple[int, Status]]:
        running = {number for number, _ in self.running()}
        if self.killed is None and self.table.is_outlived:
            self.killed = LEASE_OUTLIVED
        return verdicts_on(unanswered, begun=self.table.begun, running=running, killed=self.killed)

    @property
    def how_it_ended(self) -> str:
        if self.code is None:
            return "exit status unknown"
        if self.code >= 0:
            return f"exit code {self.code}"
        try:
            return f"signal {signal.Signals(-self.code).name}"
        except ValueError:
            return f"signal {-self.code}"

    def _close_theirs(self) -> None:
        for end in self._theirs:
            end.close()
        self._theirs = []
        if self._slots_fd >= 0:
            os.close(self._slots_fd)
            self._slots_fd = -1

    def close(self) -> None:
        """A process that still lives reads the end of its sockets and ends itself."""
        self._close_theirs()
        self.data.close()
        self.control.close()
        self.table.close()
        if self.pidfd >= 0:
            os.close(self.pidfd)
            self.pidfd = -1
