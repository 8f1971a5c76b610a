"""All runners of one executor: starts of processes, messages of runners, their ends (shell).

`wait` waits for any of them. What they sent is in `received`, in order, and a runner that is gone comes out of `gone` once all that it
wrote was received. Remote workers come by themselves; their messages come through `receive`, and their end through `leave`. The fork
server behind the processes is replaced when it dies, and asked again for those that the dead one had not forked yet.
"""

from __future__ import annotations

import logging
import selectors
from collections.abc import Callable, Sequence
from functools import partial

from quorate.executor.errors import FrameError
from quorate.executor.ipc.frames import Message
from quorate.executor.pools.instructions import Start
from quorate.executor.runners.channel import Channel
from quorate.executor.runners.fork_server_client import ExitCode, Forked, ForkServerClient, NotForked
from quorate.executor.runners.runner import Runner
from quorate.executor.runners.runner_process import RunnerProcess
from quorate.executor.task import LogForm

log = logging.getLogger(__name__)

CODE_AFTER_S = 0.25  # the exit code, told by the fork server, may come so much later than the end itself
CLOSED_S = 1.0  # a runner with a closed socket is about to end; one that is not gone after this is killed
BACK_OFF_S = (0.05, 10.0)  # between two starts of a fork server
CALM_S = 10.0  # one that lived for so long was healthy


class RunnerSupervisor:
    """`log`: of the worker processes. `runners` by number. `lease`: the one that is held. Used by the owner thread only."""

    def __init__(self, wake_fd: int, log: LogForm | None = None) -> None:
        self.runners: dict[int, Runner] = {}
        self.received: list[tuple[Runner, Message]] = []
        self._selector = selectors.DefaultSelector()
        self._selector.register(wake_fd, selectors.EVENT_READ, None)
        self._writing: set[Channel] = set()
        self._ending: list[Runner] = []  # gone, or about to be
        self._server: ForkServerClient | None = None
        self._log = log
        self._last_will: tuple[str, ...] = ()
        self._is_first_server = True
        self._started_s = 0.0
        self._next_start_s = 0.0
        self._back_off_s = BACK_OFF_S[0]
        self.lease = 0
        self._until_s = 0.0

    @property
    def fork_server_pid(self) -> int | None:
        return None if self._server is None else self._server.pid

    def hold(self, lease: int, until_s: float) -> None:
        """All runners that there are and will be may run what needs this lease, until then."""
        self.lease, self._until_s = lease, until_s
        for runner in self.runners.values():
            runner.hold(lease, until_s)

    def last_will(self, argv: tuple[str, ...]) -> None:
        """Only the first fork server gets it: runners of a former one are no children of the next, which could not tell when they are
        gone."""
        self._last_will = argv
        if self._server is not None and self._is_first_server:
            try:
                self._server.last_will(argv)
            except (OSError, FrameError) as error:
                log.warning("cannot register the last-will command with the fork server: %s", error)

    # Starts.

    def start(self, wanted: Start, now: float) -> None:
        """Raises OSError when the machine has no more sockets or memory; the runner then does not exist."""
        runner = RunnerProcess(wanted.runner, wanted.form, wanted.slots, wanted.source, self._log)
        runner.hold(self.lease, self._until_s)
        self.runners[runner.number] = runner
        for channel in runner.channels:
            self._selector.register(channel.socket, selectors.EVENT_READ, partial(self._on_channel, runner, channel))
        if self._server is not None:
            self._fork(runner, self._server, now)

    def keep_fork_server(self, now: float) -> None:
        """Starts one if there is none and it is time; then asks it for all processes that are not forked yet."""
        if self._server is not None or now < self._next_start_s:
            return
        self._started_s = now
        try:
            self._server = server = ForkServerClient()
        except OSError as error:
            self._back_off(now, f"it could not be started: {error}")
            return
        self._selector.register(server.socket, selectors.EVENT_READ, self._on_fork_server)
        if self._last_will:
            self.last_will(self._last_will)
        for runner in tuple(self.runners.values()):
            if isinstance(runner, RunnerProcess) and not runner.pid and runner.gone_s is None:
                self._fork(runner, server, now)

    def _fork(self, runner: RunnerProcess, server: ForkServerClient, now: float) -> None:
        try:
            runner.ask_for_fork(server)
        except (OSError, FrameError) as error:
            self._not_forked(runner, str(error), now)

    def _not_forked(self, runner: RunnerProcess, why: str, now: float) -> None:
        runner.refusal = f"the process could not be started: {why}"
        runner.gone_s = now - CODE_AFTER_S
        self._ending.append(runner)

    def _back_off(self, now: float, why: str) -> None:
        was_healthy = now - self._started_s > CALM_S
        self._back_off_s = BACK_OFF_S[0] if was_healthy else min(self._back_off_s * 2, BACK_OFF_S[1])
        self._next_start_s = now + self._back_off_s
        log.warning("restarting the fork server in %.2f s: %s", self._back_off_s, why)

    # Remote workers.

    def adopt(self, runner: Runner) -> None:
        """From here on it is one of them."""
        self.runners[runner.number] = runner
        runner.hold(self.lease, self._until_s)

    def receive(self, runner: Runner, messages: Sequence[Message]) -> None:
        self.received += [(runner, message) for message in messages]

    def leave(self, runner: Runner, now: float) -> None:
        """It is gone, and will say nothing more."""
        if runner.gone_s is None:
            runner.gone_s, runner.code = now, 0
            self._ending.append(runner)

    # What is received.

    def wait(self, timeout_s: float, clock: Callable[[], float]) -> None:
        """Until something is received, or the wake descriptor is readable."""
        ready = self._selector.select(max(0.0, timeout_s))
        now = clock()
        for key, events in ready:
            if key.data is not None:
                key.data(events, now)

    def _on_channel(self, runner: RunnerProcess, channel: Channel, events: int, now: float) -> None:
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
                if runner.closed_s is None:
                    runner.closed_s = now
                    self._ending.append(runner)

    def _on_exit(self, runner: RunnerProcess, events: int, now: float) -> None:
        self._selector.unregister(runner.pidfd)
        runner.end()  # an old kernel says the same when only the fork server has ended
        runner.gone_s = now
        self._ending.append(runner)

    def _on_fork_server(self, events: int, now: float) -> None:
        assert self._server is not None
        news, is_alive = self._server.receive()
        for each in news:
            runner = self.runners.get(each.number)
            if not isinstance(runner, RunnerProcess):
                continue
            match each:
                case Forked():
                    try:
                        runner.forked(each)
                    except OSError as error:
                        self._not_forked(runner, str(error), now)
                        continue
                    self._selector.register(runner.pidfd, selectors.EVENT_READ, partial(self._on_exit, runner))
                case NotForked(why=why):
                    self._not_forked(runner, why, now)
                case ExitCode(code=code):
                    runner.code = code
        if not is_alive:
            self._selector.unregister(self._server.socket)
            self._server.close()
            self._server = None
            self._is_first_server = False
            self._back_off(now, "it exited; existing runners are not affected")

    # Ends.

    def gone(self, now: float) -> list[Runner]:
        """Those that are gone for good, with their exit code if it is known; they are out of `runners`, and the caller closes them."""
        if not self._ending:
            return []
        gone: list[Runner] = []
        waiting: dict[int, Runner] = {}
        for runner in self._ending:
            if self.runners.get(runner.number) is not runner:
                continue
            if runner.gone_s is None:
                if runner.closed_s is not None and now - runner.closed_s > CLOSED_S:
                    runner.end()
                waiting[runner.number] = runner
            elif runner.code is None and self._server is not None and now - runner.gone_s < CODE_AFTER_S:
                waiting[runner.number] = runner
            else:
                del self.runners[runner.number]
                for channel in runner.channels:
                    was_open = channel.is_open
                    self.receive(runner, channel.receive_all())
                    if was_open:
                        self._selector.unregister(channel.socket)
                    self._writing.discard(channel)
                gone.append(runner)
        self._ending = list(waiting.values())
        return gone

    @property
    def has_ending(self) -> bool:
        """Some are gone, or about to be: do not wait for long."""
        return bool(self._ending)

    @property
    def is_any_alive(self) -> bool:
        return any(runner.is_alive for runner in self.runners.values())

    # What is written.

    def write(self) -> None:
        """Everything that was put into the channels, in one go for each; what a socket does not take now goes out when it can take it."""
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
        """A process that still lives reads the end of its sockets; the fork server kills what does not end by that."""
        for runner in self.runners.values():
            runner.close()
        self.runners.clear()
        if self._server is not None:
            self._server.close()
            self._server = None
        self._selector.close()
