"""An overall time limit for a check's network connections.

A socket timeout applies to each read, so a server that sends an occasional byte never triggers it. Here a timer shuts
the connections down at the deadline, which ends a pending read immediately.
"""

from __future__ import annotations

import socket
import threading
from contextlib import ExitStack, suppress


class Deadline:
    """A context manager that shuts down the connections opened by `connect` after `timeout_s`, and sets `is_expired`."""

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

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()
        with self._lock:
            for each in self._sockets:
                each.close()
            self._sockets.clear()

    def connect(self, address: tuple[str, int], timeout_s: float | None, _source: object = None) -> socket.socket:
        """Like `socket.create_connection`. The deadline covers connecting, a proxy's tunnel and a TLS handshake too."""
        failure = OSError(f"{address[0]} has no address")
        for family, kind, protocol, _, target in socket.getaddrinfo(*address, type=socket.SOCK_STREAM):
            try:
                with ExitStack() as unless_connected:
                    connection = unless_connected.enter_context(socket.socket(family, kind, protocol))
                    connection.settimeout(timeout_s)
                    self._watch(connection)
                    connection.connect(target)
                    self._require_time()  # shutting down has no effect on a socket that has yet to connect
                    unless_connected.pop_all()
                    return connection
            except OSError as error:
                failure = error
        raise failure

    def _require_time(self) -> None:
        if self.is_expired:
            raise TimeoutError

    def _watch(self, connection: socket.socket) -> None:
        """Watch a duplicate of the socket, because wrapping it in TLS detaches the original object."""
        with self._lock:
            self._require_time()
            self._sockets.append(connection.dup())

    def _expire(self) -> None:
        with self._lock:
            self.is_expired = True
            for each in self._sockets:
                with suppress(OSError):  # the peer may already have closed it
                    each.shutdown(socket.SHUT_RDWR)
