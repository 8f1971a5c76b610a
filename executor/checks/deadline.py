"""An overall time limit for a check's network connections.

A socket timeout applies to each read, so a server that sends an occasional byte never triggers it. Here a timer shuts
the connections down at the deadline, which ends a pending read immediately.
"""

from __future__ import annotations

import os
import socket
import threading
from contextlib import suppress
from types import TracebackType


class Deadline:
    """A context manager that shuts down the connections passed to `watch` after `timeout_s`, and sets `is_expired`."""

    def __init__(self, timeout_s: float) -> None:
        self.is_expired = False
        self._lock = threading.Lock()
        self._sockets: list[socket.socket] = []
        self._timer = threading.Timer(timeout_s, self._expire)
        self._timer.name = "check-deadline"
        self._timer.daemon = True

    def __enter__(self) -> Deadline:
        self._timer.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._timer.cancel()
        with self._lock:
            for each in self._sockets:
                each.close()
            self._sockets.clear()

    def watch(self, connection: socket.socket) -> None:
        """Watch a duplicate of the socket, because wrapping it in TLS detaches the original object."""
        with self._lock:
            self._sockets.append(socket.socket(fileno=os.dup(connection.fileno())))
            if self.is_expired:
                self._shut_down_sockets()

    def _expire(self) -> None:
        with self._lock:
            self.is_expired = True
            self._shut_down_sockets()

    def _shut_down_sockets(self) -> None:
        for each in self._sockets:
            with suppress(OSError):  # the peer may already have closed it
                each.shutdown(socket.SHUT_RDWR)
