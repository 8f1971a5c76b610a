"""The node's handle for one worker process: its sockets, slot table and pidfd.

The `data` socket carries tasks and results, and the `control` socket carries commands and heartbeats. The node can
still read the slot table after a crash. The fork server creates the worker. Until it reports the pid, closing the
sockets is the only way to end the worker.

Only the pidfd reliably signals the exit, because a handler may close a socket or keep it open in a forked child. Only
the executor's main loop uses this class, and no method blocks.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import signal
import socket
from collections.abc import Iterable, Sequence

from quorate.executor.running.ipc.frames import Message
from quorate.executor.running.ipc.slot_table import TABLE_BYTES, SlotTable
from quorate.executor.running.ipc.worker_spec import fork_request
from quorate.executor.running.runners.channel import Channel
from quorate.executor.running.runners.exit_statuses import LEASE_EXPIRED, KillReason, statuses_after_exit
from quorate.executor.running.runners.fork_server_client import ForkServerClient
from quorate.executor.running.runners.runner import Runner
from quorate.executor.running.system.linux_calls import kill_process, memory_file, pidfd_open
from quorate.executor.scheduling.pools.instructions import Start
from quorate.executor.values.task import LogForm, Status, Task

LONG_NICE = 10  # the nice value of a process that runs long tasks
CONTROL_BYTES_MAX = 262_144  # a process with more unsent control bytes than this is considered stuck


class RunnerProcess(Runner):
    """A local worker process. `pid` is 0 until it has been forked. `cause` explains its exit, if that is known."""

    def __init__(self, start: Start, log: LogForm | None = None, modules_fd: int | None = None) -> None:
        # `forked` puts the real pid in the name.
        super().__init__(start.runner, "the worker process 0", start.source, start.slots)
        self.form = start.form
        self._log = log
        self._handler = start.handler
        self._cores = start.cores
        self._shared_fds = [] if modules_fd is None else [modules_fd]  # the supervisor closes them
        self.pidfd = -1
        self.cause = ""
        self._slots_fd = memory_file("quorate-slots")
        try:
            os.ftruncate(self._slots_fd, TABLE_BYTES)
            self.table = SlotTable(mmap.mmap(self._slots_fd, TABLE_BYTES))
            pairs = [socket.socketpair() for _ in range(2)]
        except BaseException:
            os.close(self._slots_fd)
            raise
        self.data, self.control = (Channel(node_end) for node_end, _ in pairs)
        self.channels = self.data, self.control
        self._child_sockets = [child_end for _, child_end in pairs]

    def ask_for_fork(self, server: ForkServerClient) -> None:
        """Request the fork, or raise `OSError`. While `pid` is 0, this may be repeated with another fork server."""
        request = fork_request(self.number, self.form, self.slots, self.source, self._log, self._handler, self._cores)
        server.ask(request, [*(end.fileno() for end in self._child_sockets), self._slots_fd, *self._shared_fds])

    def forked(self, pid: int, pidfds: Sequence[int]) -> None:
        """Record the new process. If no pidfd can be opened to detect its exit, kill it and raise `OSError`."""
        self.pid = pid
        self.name = f"the worker process {self.pid}"
        self._close_child_descriptors()  # frees descriptors for the pidfd
        try:
            self.pidfd = pidfds[0] if pidfds else pidfd_open(self.pid)
        except OSError:
            kill_process(self.pid, self.pidfd)
            raise
        if self.killed is not None:  # `kill` was called before the fork
            self.kill_as_crash()

    @property
    def is_alive(self) -> bool:
        """Whether the process has been forked. The supervisor drops the runner after its exit."""
        return bool(self.pid)

    def set_lease(self, lease: int, until_s: float) -> None:
        """Publish the node's lease. Tasks that carry it may run until `until_s`."""
        self.table.set_lease(lease, until_s)

    def send(self, first: int, tasks: Sequence[Task]) -> None:
        """Send a batch of tasks, numbered consecutively from `first`."""
        self.data.put(["run", first, tasks])

    def load(self, functions: Sequence[tuple[str, str, str | None]]) -> None:
        """Send the name, module and file of functions from `Executor.submit` that later tasks will call."""
        self.data.put(["load", functions])
        self.loaded.update(name for name, _, _ in functions)

    def cancel(self, number: int, *, is_shutdown: bool = False) -> None:
        self._control(["interrupt" if is_shutdown else "cancel", number])

    def announce_shutdown(self, numbers: Sequence[int], exit_by_s: float) -> None:
        self._control(["stopping", numbers, exit_by_s])

    def recall(self, numbers: Sequence[int]) -> None:
        """Ask the process to give back those of these tasks that have not started."""
        self._control(["recall", numbers])

    def drain(self, now: float) -> None:
        """Ask the process to finish its tasks and exit."""
        if self.drain_started_at_s is None:
            self.drain_started_at_s = now
            self._control(["drain"])

    def note_death(self, task: Task, *, is_timed_out: bool, why: str) -> None:
        """Have this process call the `@on_failure` hooks for a task whose own process died."""
        self._control(["died", task.handler, task.key, task.attempt, is_timed_out, why])

    def resize(self, slots: int) -> None:
        self.slots = slots
        self._control(["resize", slots])

    def _control(self, message: Message) -> None:
        self.control.put(message)
        if len(self.control.unsent) > CONTROL_BYTES_MAX:
            self.kill(KillReason(why="the worker stopped reading messages from the node"))

    def running(self) -> list[tuple[int, float]]:
        """Return the number and start time of each running task."""
        return self.table.running(is_single=self.form.is_single)

    def renice(self) -> None:
        """Renice every thread of the process, because Linux keeps the nice value per thread."""
        with contextlib.suppress(OSError):
            for thread in os.listdir(f"/proc/{self.pid}/task"):
                os.setpriority(os.PRIO_PROCESS, int(thread), LONG_NICE)

    def kill(self, why: KillReason) -> None:
        """Record the reason and kill the process. Its exit is detected later, through the pidfd."""
        if self.killed is None:
            self.killed = why
            self.kill_as_crash()

    def kill_as_crash(self) -> None:
        """Send SIGKILL without recording a reason. This does nothing before the process has been forked."""
        if self.pidfd >= 0:
            kill_process(self.pid, self.pidfd)

    def final_statuses(self, unanswered: Iterable[int]) -> list[tuple[int, Status]]:
        """After the exit, return a status for each task without a reported outcome, based on the slot table."""
        running = {number for number, _ in self.running()}
        if self.killed is None and self.table.was_killed_for_lease:
            self.killed = LEASE_EXPIRED
        return statuses_after_exit(
            unanswered, last_started=self.table.last_started, running=running, killed=self.killed
        )

    @property
    def how_it_ended(self) -> str:
        if self.cause:
            return self.cause
        if self.code is None:
            return "exit status unknown"
        if self.code >= 0:
            return f"exit code {self.code}"
        try:
            return f"signal {signal.Signals(-self.code).name}"
        except ValueError:
            return f"signal {-self.code}"

    def _close_child_descriptors(self) -> None:
        for end in self._child_sockets:
            end.close()
        self._child_sockets = []
        if self._slots_fd >= 0:
            os.close(self._slots_fd)
            self._slots_fd = -1

    def close(self) -> None:
        """Close all descriptors. A process that is still alive exits when it sees that its sockets are closed."""
        self._close_child_descriptors()
        self.data.close()
        self.control.close()
        self.table.close()
        if self.pidfd >= 0:
            os.close(self.pidfd)
            self.pidfd = -1
