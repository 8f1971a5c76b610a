"""Starts the fork server, requests worker processes from it, and reports when they start and exit.

The *fork server* is a single-threaded helper process that forks on behalf of the node, which has threads and cannot
fork safely. Each worker process is identified by the `number` in its request.

This module is used only by the executor's main loop. No method blocks except `close`, which waits up to `CLOSE_S` for
the server to exit, and as long again if it must kill the server.
"""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass

from quorate.executor.errors import FrameError
from quorate.executor.running.ipc.descriptors import receive, send

CLOSE_S = 3.0  # the fork server gives its children one second to exit


@dataclass(frozen=True, slots=True, kw_only=True)
class Forked:
    """A runner has been forked. The receiver must close `pidfd`, which is -1 if no descriptor was free for it."""

    number: int
    pid: int
    pidfd: int


@dataclass(frozen=True, slots=True, kw_only=True)
class NotForked:
    """The fork server could not start a runner."""

    number: int
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ExitCode:
    """A runner has exited. `code` is its exit status, or the negated signal number."""

    number: int
    code: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Oversized:
    """The fork server is killing a runner because it exceeds the memory limit."""

    number: int
    used_bytes: int


ForkServerEvent = Forked | NotForked | ExitCode | Oversized


class ForkServerClient:
    """Starts one fork server. Requests may be sent before the server is ready.

    The server kills any runner that uses more than `memory_bytes_max`, unless that is 0.
    """

    def __init__(self, memory_bytes_max: int = 0) -> None:
        self.socket, server_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.socket.setblocking(False)
        # Runners use exactly the node's module search path (hence -P), in which "" means the working directory.
        # Programs that handlers start get the node's original PYTHONPATH.
        path = os.pathsep.join(entry or os.getcwd() for entry in sys.path)
        original_path = os.environ.get("PYTHONPATH")
        try:
            if memory_bytes_max:
                send(self.socket, ["memory", memory_bytes_max])
            self._process = subprocess.Popen(
                [
                    sys.executable,
                    "-P",
                    "-m",
                    "quorate.executor.running.worker_process.fork_server",
                    str(server_end.fileno()),
                    *([] if original_path is None else [original_path]),
                ],
                pass_fds=(server_end.fileno(),),
                stdin=subprocess.DEVNULL,
                env={**os.environ, "PYTHONPATH": path},
            )
        except BaseException:
            self.socket.close()
            raise
        finally:
            server_end.close()

    @property
    def pid(self) -> int:
        return self._process.pid

    def ask(self, request: Sequence[object], fds: Sequence[int]) -> None:
        """Send a request with file descriptors. Raises `OSError` if the socket is full or the fork server is dead."""
        send(self.socket, request, fds)

    def last_will(self, argv: Sequence[str]) -> None:
        """Set the command that the fork server executes once this process and all runners have exited.

        An empty `argv` clears this *last will*. Raises the same errors as `ask`.
        """
        send(self.socket, ["will", list(argv), os.getpid()])

    def receive(self) -> tuple[list[ForkServerEvent], bool]:
        """Return the pending messages, and whether the fork server is still alive."""
        events: list[ForkServerEvent] = []
        while True:
            try:
                received = receive(self.socket)
            except BlockingIOError:
                return events, True
            if received is None:
                return events, False
            match received:  # the message, and the descriptors that came with it
                case ["forked", int(number), int(pid)], [*pidfds]:
                    events.append(Forked(number=number, pid=pid, pidfd=pidfds[0] if pidfds else -1))
                case ["failed", int(number), str(why)], []:
                    events.append(NotForked(number=number, why=why))
                case ["ended", int(number), int(code)], []:
                    events.append(ExitCode(number=number, code=code))
                case ["oversized", int(number), int(used_bytes)], []:
                    events.append(Oversized(number=number, used_bytes=used_bytes))

    def close(self) -> None:
        """Clear the `last_will` command and stop the fork server, which kills any remaining runners."""
        try:
            self.last_will(())
        except (OSError, FrameError):
            self._process.kill()  # runners exit when their own sockets close
        self.socket.close()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(CLOSE_S)
        if self._process.poll() is None:
            self._process.kill()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(CLOSE_S)
