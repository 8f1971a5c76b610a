"""Starts the runners of an executor, reads their messages and detects exits.

`wait` collects messages from all runners in `received`, in order. `take_exited` returns an exited runner once all its
messages have been received. Remote workers are added with `adopt`, deliver messages through `receive`, and exit through
`leave`.

Worker processes are created by the fork server. If it dies, it is replaced, and its pending fork requests are repeated.
"""

from __future__ import annotations

import logging
import math
import os
import selectors
from collections.abc import Callable, Sequence
from functools import partial

from quorate.backoff import Backoff
from quorate.executor.errors import FrameError
from quorate.executor.handlers.source import Source
from quorate.executor.running.ipc.frames import Message
from quorate.executor.running.runners.channel import Channel
from quorate.executor.running.runners.fork_server_client import ForkServerClient
from quorate.executor.running.runners.runner import Runner
from quorate.executor.running.runners.runner_process import RunnerProcess
from quorate.executor.running.system.linux_calls import memory_file
from quorate.executor.scheduling.pools.instructions import Start
from quorate.executor.values.task import LogForm

_log = logging.getLogger(__name__)

EXIT_CODE_WAIT_S = 0.25  # how long after an exit to wait for the fork server to report the exit code
EXIT_AFTER_CLOSE_S = 1.0  # a runner that has not exited this long after closing a socket is killed
RESTART_DELAY = Backoff(0.05, 10.0)  # of the fork server
STABLE_S = 10.0  # a fork server that lived this long resets the backoff
MEGABYTE = 1_000_000


class RunnerSupervisor:
    """Owns the runners, by number, and the fork server. Only the executor's main loop uses it.

    Args:
        wake_fd: A descriptor that other threads make readable to end a `wait` early.
        log: The log format of worker processes.
        memory_mb: The memory limit of each worker process.

    Attributes:
        lease: The ID of the node's current lease.
        ends_if_suspended: See `Executor`. Set it before the first runner starts.
    """

    def __init__(self, wake_fd: int, log: LogForm | None = None, memory_mb: int | None = None) -> None:
        self.runners: dict[int, Runner] = {}
        self.received: list[tuple[Runner, Message]] = []
        self._selector = selectors.DefaultSelector()
        self._selector.register(wake_fd, selectors.EVENT_READ, None)
        self._writing: set[Channel] = set()  # channels that wait for their socket to become writable
        self._exiting: list[Runner] = []  # runners that have exited or are about to
        self._server: ForkServerClient | None = None
        self._log_form = log
        self._memory_mb = memory_mb or 0
        self._last_will: tuple[str, ...] = ()
        self._module_files: dict[tuple[Source, str], int] = {}  # for `SavedModules`, by version and handler
        self._is_first_server = True
        self._started_s = 0.0  # when the fork server was last started
        self._next_start_s = 0.0
        self._failed_starts = 0
        self.lease = 0
        self.ends_if_suspended = False
        self._until_s = 0.0  # when the lease expires

    @property
    def fork_server_pid(self) -> int | None:
        return None if self._server is None else self._server.pid

    def set_lease(self, lease: int, until_s: float) -> None:
        """Allow all current and future runners to run tasks with this lease until `until_s`."""
        self.lease, self._until_s = lease, until_s
        for runner in self.runners.values():
            runner.set_lease(lease, until_s)

    def last_will(self, argv: tuple[str, ...]) -> None:
        """Register the command that the first fork server runs if this process dies, once all runners have exited.

        A replacement server does not get it, because it could not tell when its predecessor's runners have exited.
        """
        self._last_will = argv
        if self._server is not None and self._is_first_server:
            try:
                self._server.last_will(argv)
            except (OSError, FrameError) as error:
                _log.warning("cannot register the last-will command with the fork server: %s", error)

    # Starting runners.

    def start(self, request: Start, now: float) -> None:
        """Start a worker process. Raises `OSError`, and adds no runner, if descriptors or memory are exhausted."""
        modules_fd = self._module_file(request.source, request.handler) if request.handler else None
        runner = RunnerProcess(request, self._log_form, modules_fd)
        self.adopt(runner)
        for channel in runner.channels:
            self._selector.register(channel.socket, selectors.EVENT_READ, partial(self._on_channel, runner, channel))
        if self._server is not None:
            self._fork(runner, self._server, now)

    def _module_file(self, source: Source, handler: str) -> int:
        """Return the file that a handler's own workers share, and close those of versions that have no runner left."""
        self._close_module_files(keep={source, *(runner.source for runner in self.runners.values())})
        if (source, handler) not in self._module_files:
            self._module_files[source, handler] = memory_file("quorate-modules")
        return self._module_files[source, handler]

    def _close_module_files(self, keep: set[Source]) -> None:
        for key in [key for key in self._module_files if key[0] not in keep]:
            os.close(self._module_files.pop(key))

    def ensure_fork_server(self, now: float) -> None:
        """Start a fork server if there is none and the backoff has passed, and send it all pending fork requests."""
        if self._server is not None or now < self._next_start_s:
            return
        self._started_s = now
        try:
            self._server = server = ForkServerClient(int(self._memory_mb * MEGABYTE), self.ends_if_suspended)
        except OSError as error:
            self._back_off(now, f"it could not be started: {error}")
            return
        self._selector.register(server.socket, selectors.EVENT_READ, self._on_fork_server)
        if self._last_will:
            self.last_will(self._last_will)
        for runner in tuple(self.runners.values()):
            if isinstance(runner, RunnerProcess) and not runner.pid and runner.exit_seen_at_s is None:
                self._fork(runner, server, now)

    def _fork(self, runner: RunnerProcess, server: ForkServerClient, now: float) -> None:
        try:
            runner.ask_for_fork(server)
        except (OSError, FrameError) as error:
            self._not_forked(runner, str(error), now)

    def _not_forked(self, runner: RunnerProcess, why: str, now: float) -> None:
        """Treat a runner that could not be forked as one that has exited."""
        runner.refusal = f"the process could not be started: {why}"
        # Backdate the exit, so that `take_exited` does not wait for an exit code.
        runner.exit_seen_at_s = now - EXIT_CODE_WAIT_S
        self._exiting.append(runner)

    def _back_off(self, now: float, why: str) -> None:
        """Schedule the next start of the fork server, with exponential backoff."""
        was_healthy = now - self._started_s > STABLE_S
        self._failed_starts = 0 if was_healthy else self._failed_starts + 1
        delay_s = RESTART_DELAY.after(self._failed_starts)
        self._next_start_s = now + delay_s
        _log.warning("restarting the fork server in %.2f s: %s", delay_s, why)

    # Remote workers.

    def adopt(self, runner: Runner) -> None:
        """Add a runner that was started elsewhere."""
        self.runners[runner.number] = runner
        runner.set_lease(self.lease, self._until_s)

    def receive(self, runner: Runner, messages: Sequence[Message]) -> None:
        self.received += [(runner, message) for message in messages]

    def leave(self, runner: Runner, now: float) -> None:
        """Record that a remote runner has left and will send no more messages."""
        if runner.exit_seen_at_s is None:
            runner.exit_seen_at_s, runner.code = now, 0
            self._exiting.append(runner)

    # Receiving.

    def wait(self, timeout_s: float, clock: Callable[[], float]) -> None:
        """Wait up to `timeout_s` for a socket, a pidfd or the wake descriptor, and handle the events."""
        ready = self._selector.select(max(0.0, timeout_s))
        now = clock()
        for key, events in ready:
            if key.data is not None:  # one of the `_on_*` callbacks; the wake descriptor has none
                key.data(events, now)

    def _on_channel(self, runner: RunnerProcess, channel: Channel, events: int, now: float) -> None:
        """Write to or read from a runner's socket. A closed socket means that the runner is about to exit."""
        if events & selectors.EVENT_WRITE:
            channel.flush()
            if not channel.unsent:
                self._writing.discard(channel)
                self._watch(channel, selectors.EVENT_READ)
        if events & selectors.EVENT_READ and channel.is_open:
            self.receive(runner, channel.receive())
            if not channel.is_open:
                self._selector.unregister(channel.socket)
                self._writing.discard(channel)
                if runner.socket_closed_at_s is None:
                    runner.socket_closed_at_s = now
                    self._exiting.append(runner)

    def _on_exit(self, runner: RunnerProcess, events: int, now: float) -> None:
        """Record an exit, which the runner's pidfd has signaled."""
        self._selector.unregister(runner.pidfd)
        # Kill it to be sure: without pidfd support, this event may mean only that the fork server has exited.
        runner.kill_as_crash()
        runner.exit_seen_at_s = now
        self._exiting.append(runner)

    def _on_fork_server(self, events: int, now: float) -> None:
        """Apply the fork server's reports to their runners, and schedule a restart if the server has exited."""
        assert self._server is not None
        server_events, is_alive = self._server.receive()
        for (kind, number, value), pidfds in server_events:
            runner = self.runners.get(number)
            if not isinstance(runner, RunnerProcess):
                continue
            match kind:
                case "forked":
                    try:
                        runner.forked(value, pidfds)
                    except OSError as error:
                        self._not_forked(runner, str(error), now)
                        continue
                    self._selector.register(runner.pidfd, selectors.EVENT_READ, partial(self._on_exit, runner))
                case "failed":
                    self._not_forked(runner, value, now)
                case "refused":
                    self._not_forked(runner, value, now)
                    runner.refusal = value
                case "ended":
                    runner.code = value
                case "oversized":
                    runner.cause = (
                        f"killed for using {math.ceil(value / MEGABYTE)} MB of memory, "
                        f"above the worker memory limit of {self._memory_mb} MB"
                    )
        if not is_alive:
            self._selector.unregister(self._server.socket)
            self._server.close()
            self._server = None
            self._is_first_server = False
            self._back_off(now, "it exited; existing runners are not affected")

    # Exits.

    def take_exited(self, now: float) -> list[Runner]:
        """Remove and return the runners that have exited, with exit codes if known. The caller must close them."""
        if not self._exiting:
            return []
        gone: list[Runner] = []
        waiting: dict[int, Runner] = {}
        for runner in self._exiting:
            if self.runners.get(runner.number) is not runner:
                continue  # listed twice, and already removed
            if runner.exit_seen_at_s is None:
                # It has closed a socket but not exited yet. Kill it if that takes too long.
                if runner.socket_closed_at_s is not None and now - runner.socket_closed_at_s > EXIT_AFTER_CLOSE_S:
                    runner.kill_as_crash()
                waiting[runner.number] = runner
            elif runner.code is None and self._server is not None and now - runner.exit_seen_at_s < EXIT_CODE_WAIT_S:
                waiting[runner.number] = runner  # it has exited, and the fork server may still report the code
            else:
                del self.runners[runner.number]
                for channel in runner.channels:
                    was_open = channel.is_open
                    self.receive(runner, channel.receive_all())
                    if was_open:
                        self._selector.unregister(channel.socket)
                    self._writing.discard(channel)
                gone.append(runner)
        self._exiting = list(waiting.values())
        return gone

    @property
    def has_exiting_runners(self) -> bool:
        """Whether any runner has exited or is about to, in which case the caller should wait only briefly."""
        return bool(self._exiting)

    @property
    def is_any_alive(self) -> bool:
        return any(runner.is_alive for runner in self.runners.values())

    # Sending.

    def write(self) -> None:
        """Flush all channels. Data that a socket does not accept now is sent when it becomes writable."""
        for runner in self.runners.values():
            for channel in runner.channels:
                if channel.unsent and channel not in self._writing:
                    channel.flush()
                    if channel.unsent and channel.is_open:
                        self._writing.add(channel)
                        self._watch(channel, selectors.EVENT_READ | selectors.EVENT_WRITE)

    def _watch(self, channel: Channel, events: int) -> None:
        self._selector.modify(channel.socket, events, self._selector.get_key(channel.socket).data)

    def close(self) -> None:
        """Close all runners and the fork server, which kills any process that does not exit when its sockets close."""
        for runner in self.runners.values():
            runner.close()
        self.runners.clear()
        self._close_module_files(keep=set())
        if self._server is not None:
            self._server.close()
            self._server = None
        self._selector.close()
