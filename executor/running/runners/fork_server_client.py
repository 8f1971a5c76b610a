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
from typing import Any

from quorate.executor.errors import FrameError
from quorate.executor.handlers.source import environment_for_sources
from quorate.executor.running.ipc.descriptors import receive, send

COMMAND = (sys.executable, "-P", "-m", "quorate.executor.running.worker_process.fork_server")
CLOSE_S = 13.0  # the fork server gives its workers one second to exit, and then its preloaders ten
KILLED_S = 3.0


# A message from the fork server, and the descriptors that came with it. The messages are:
#   ["forked", number, pid]       with the runner's pidfd, which the receiver must close, unless no descriptor was free
#   ["failed", number, why]       the runner could not be started
#   ["refused", number, why]      likewise, because its preloader could not load the handlers
#   ["ended", number, code]       the runner has exited with this status, or with the negated signal number
#   ["oversized", number, bytes]  the runner is being killed because it exceeds the memory limit
ForkServerEvent = tuple[Any, list[int]]


class ForkServerClient:
    """Starts one fork server. Requests may be sent before the server is ready.

    The server kills any runner that uses more than `memory_bytes_max`, unless that is 0. `Executor` describes
    `ends_if_suspended`.
    """

    def __init__(self, memory_bytes_max: int = 0, ends_if_suspended: bool = False) -> None:
        self.socket, server_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.socket.setblocking(False)
        # Runners use exactly the node's module search path (hence -P), in which "" means the working directory.
        # Programs that handlers start get the node's original PYTHONPATH.
        path = os.pathsep.join(entry or os.getcwd() for entry in sys.path)
        original_path = os.environ.get("PYTHONPATH")
        try:
            if memory_bytes_max:
                send(self.socket, ["memory", memory_bytes_max])
            if ends_if_suspended:
                send(self.socket, ["ends_if_suspended"])
            self._process = subprocess.Popen(
                [*COMMAND, str(server_end.fileno()), *([] if original_path is None else [original_path])],
                pass_fds=(server_end.fileno(),),
                stdin=subprocess.DEVNULL,
                env={**environment_for_sources(os.environ), "PYTHONPATH": path},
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
            events.append(received)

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
                self._process.wait(KILLED_S)
