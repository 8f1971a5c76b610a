"""The fork server's side of the preloaders (`preloader.py`): starts them, forwards requests, and ends them."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Any, NoReturn

from quorate.executor.handlers.source import Source
from quorate.executor.running.ipc.descriptors import receive, send
from quorate.executor.running.ipc.worker_spec import WorkerSpec

UNUSED_S = 10.0  # a preloader without workers exits after this time, as its source has probably been replaced
ANSWER_S = 300.0  # a preloader that leaves a request unanswered for longer is killed
EXIT_S = 10.0  # the time for the application's `atexit` functions

Answer = tuple[Any, Source, list[int]]  # a preloader's message about one worker, its source, and the descriptors


@dataclass(slots=True, eq=False)
class _Preloader:
    """One process. `since_s` is the time of its last activity."""

    pid: int
    connection: socket.socket
    source: Source
    since_s: float
    pending: list[int] = field(default_factory=list)  # the numbers of the requested workers
    has_loaded: bool = False
    is_exiting: bool = False
    failure: str = "the process that preloads the handlers has exited"


class Preloaders:
    """The preloaders, by the descriptor that they are registered with in `poll`.

    `run` is called in each new process, with its connection and the first request's spec and descriptors.
    """

    def __init__(self, poll: select.poll, run: Callable[[socket.socket, WorkerSpec, Sequence[int]], NoReturn]) -> None:
        self._poll = poll
        self._run = run
        self._by_fd: dict[int, _Preloader] = {}

    def __contains__(self, fd: int) -> bool:
        return fd in self._by_fd

    @property
    def pids(self) -> list[int]:
        return [each.pid for each in self._by_fd.values()]

    def ask(self, spec: WorkerSpec, request: Any, fds: Sequence[int]) -> None:
        """Forward a request for a worker. Raises `OSError`."""
        usable = [each for each in self._by_fd.values() if each.source == spec.source and not each.is_exiting]
        found = usable[0] if usable else self._start(spec, fds)
        with contextlib.suppress(ConnectionError):  # it has just exited, and `read` refuses the request with the reason
            send(found.connection, request, fds)
        if not found.pending:
            found.since_s = time.monotonic()
        found.pending.append(spec.number)

    def _start(self, spec: WorkerSpec, fds: Sequence[int]) -> _Preloader:
        own_end, other_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with other_end:
            pid = os.fork()
            with contextlib.suppress(OSError):  # both parent and child do this, to avoid a race
                os.setpgid(pid, pid)
            if not pid:
                own_end.close()
                self._run(other_end, spec, fds)
        own_end.setblocking(False)
        self._poll.register(own_end, select.POLLIN)
        started = self._by_fd[own_end.fileno()] = _Preloader(pid, own_end, spec.source, time.monotonic())
        return started

    def read(self, fd: int) -> list[Answer]:
        """Return the answer that has arrived. If the preloader has exited, refuse the requests that it has left."""
        preloader = self._by_fd[fd]
        preloader.since_s = time.monotonic()
        match receive(preloader.connection):
            case [str() as kind, int() as number, value], fds:
                preloader.pending.remove(number)
                preloader.has_loaded = True
                return [([kind, number, value], preloader.source, fds)]
            case ["refused", str() as why], _:
                preloader.failure, preloader.is_exiting = why, True
                return []
        self._poll.unregister(fd)
        self._remove(fd)
        return [(["refused", number, preloader.failure], preloader.source, []) for number in preloader.pending]

    def end_unused(self, in_use: Collection[Source]) -> None:
        """Tell the preloaders that have had no worker for a while to exit, and kill those that hang."""
        now = time.monotonic()
        for each in self._by_fd.values():
            if each.pending or each.is_exiting:
                if now - each.since_s > (EXIT_S if each.is_exiting else ANSWER_S):
                    each.failure = f"the handlers were not loaded within {ANSWER_S:g} s; check for imports that hang"
                    os.kill(each.pid, signal.SIGKILL)  # not reaped yet, so the pid cannot have been reused
            elif each.source in in_use:
                each.since_s = now
            elif now - each.since_s > UNUSED_S:
                each.is_exiting, each.since_s = True, now
                each.connection.shutdown(socket.SHUT_WR)

    def dismiss(self) -> None:
        """Tell all preloaders to exit, and stop polling them. Only `stop` may follow."""
        for fd, each in self._by_fd.items():
            self._poll.unregister(fd)
            each.connection.shutdown(socket.SHUT_WR)

    def stop(self, timeout_s: float) -> None:
        """Wait for the dismissed preloaders, and kill those that are importing or have not exited after `timeout_s`."""
        deadline = time.monotonic() + timeout_s
        for fd, each in list(self._by_fd.items()):
            while each.has_loaded and select.select([fd], [], [], max(0.0, deadline - time.monotonic()))[0]:
                if (late_answer := receive(each.connection)) is None:
                    break
                for descriptor in late_answer[1]:
                    os.close(descriptor)  # the worker that it has forked then exits
            self._remove(fd)

    def _remove(self, fd: int) -> None:
        preloader = self._by_fd.pop(fd)
        preloader.connection.close()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(preloader.pid, signal.SIGKILL)
        os.kill(preloader.pid, signal.SIGKILL)  # the application may have changed its process group
        os.waitpid(preloader.pid, 0)

    def forget_all(self) -> None:
        """In a forked child, close the connections."""
        for each in self._by_fd.values():
            each.connection.close()
