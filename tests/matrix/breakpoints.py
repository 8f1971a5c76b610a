"""Breakpoints across processes, which let the failure matrix inject a fault at an exact point in a task's life.

A node or worker calls `report(address, point, key)`, which blocks until the test's `BreakpointServer` releases it. The
server holds only the first process that reaches the awaited point, and releases all others immediately.
"""

from __future__ import annotations

import json
import os
import socket
import threading
from contextlib import suppress
from dataclasses import dataclass
from types import TracebackType
from typing import Final

CALLERS_MAX: Final = 64
REPORT_BYTES_MAX: Final = 4096
GO: Final = b"go\n"
POLL_S: Final = 0.2
OUTCOME: Final = "outcome"  # prefix of a node's answer to the question of how a key ended
NODE: Final = "QUORATE_MATRIX_NODE"  # environment variable with the node's name, which its workers inherit


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """Process `pid` of `node` is at `point` with `key`."""

    point: str
    key: int
    node: str
    pid: int


def report(address: str, point: str, key: int) -> None:
    """Report a point and block until released. Returns immediately if the server is gone."""
    host, _, port = address.rpartition(":")
    fields = {"point": point, "key": key, "node": os.environ.get(NODE, ""), "pid": os.getpid()}
    try:
        with socket.create_connection((host, int(port)), 5.0) as connection:
            connection.settimeout(None)
            connection.sendall(json.dumps(fields).encode() + b"\n")
            connection.recv(len(GO))
    except OSError:
        return


class Held:
    """A process that is blocked at a breakpoint."""

    def __init__(self, report: Report, connection: socket.socket) -> None:
        self.report = report
        self._connection = connection

    def release(self) -> None:
        """Let the process continue. Safe to repeat, and to call after the process has exited."""
        with suppress(OSError):
            self._connection.sendall(GO)
        self._connection.close()

    def await_gone(self, timeout_s: float) -> bool:
        """Return whether the process closes its connection, by exiting, within the timeout."""
        self._connection.settimeout(timeout_s)
        try:
            return self._connection.recv(1) == b""
        except TimeoutError:
            return False
        except OSError:
            return True


class BreakpointServer:
    """Receives the reports of processes, with one breakpoint set at a time."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=CALLERS_MAX)
        self._listener.settimeout(POLL_S)
        self.address = "{}:{}".format(*self._listener.getsockname())
        self._lock = threading.Condition()
        self._wanted: tuple[str, frozenset[str]] | None = None
        self._held: Held | None = None
        self._answers: dict[tuple[str, int], str] = {}  # by node and key
        self._is_open = True
        self._thread = threading.Thread(target=self._serve, name="breakpoints", daemon=True)
        self._thread.start()

    def hold(self, point: str, nodes: frozenset[str]) -> None:
        """Hold the next process that reaches `point` on one of `nodes`."""
        with self._lock:
            self._wanted, self._held = (point, nodes), None

    def await_held(self, timeout_s: float) -> Held | None:
        with self._lock:
            self._lock.wait_for(lambda: self._held is not None, timeout_s)
            return self._held

    def forget_answer(self, node: str, key: int) -> None:
        with self._lock:
            self._answers.pop((node, key), None)

    def await_answer(self, node: str, key: int, timeout_s: float) -> str | None:
        """Return how the key ended, "" if it has not ended, or None if the node does not answer."""
        with self._lock:
            self._lock.wait_for(lambda: (node, key) in self._answers, timeout_s)
            return self._answers.get((node, key))

    def close(self) -> None:
        """Release the held process and stop the server."""
        with self._lock:
            self._is_open = False
            if self._held is not None:
                self._held.release()
        self._thread.join(5.0)
        self._listener.close()

    def __enter__(self) -> BreakpointServer:
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.close()

    def _serve(self) -> None:
        while self._is_open:
            try:
                connection, _ = self._listener.accept()
            except TimeoutError:
                continue
            found = _read(connection)
            if found is None:
                connection.close()
            else:
                self._receive(Held(found, connection))

    def _receive(self, held: Held) -> None:
        report = held.report
        with self._lock:
            if report.point.startswith(OUTCOME):
                self._answers[report.node, report.key] = report.point.removeprefix(OUTCOME).strip()
                self._lock.notify_all()
            elif self._wanted is not None and self._held is None:
                point, nodes = self._wanted
                if report.point == point and report.node in nodes:
                    self._held = held
                    self._lock.notify_all()
                    return
        held.release()


def _read(connection: socket.socket) -> Report | None:
    connection.settimeout(5.0)
    data = b""
    try:
        while not data.endswith(b"\n") and len(data) <= REPORT_BYTES_MAX:
            more = connection.recv(REPORT_BYTES_MAX)
            if not more:
                return None
            data += more
        return Report(**json.loads(data))
    except (OSError, ValueError, TypeError):
        return None
