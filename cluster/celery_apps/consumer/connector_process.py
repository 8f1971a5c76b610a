"""Starts a Celery worker's connector process, and opens links to it."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import asdict
from functools import cached_property

from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.links import GuardLink, Link
from quorate.cluster.clocks import polling
from quorate.cluster.values.broadcasts import Broadcast
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.timings import RECORDING_S

PROGRAM = "quorate.cluster.celery_apps.consumer.connector"
EXIT_S = 10.0  # for reporting the last outcomes and closing the session
EXIT_POLL_S = 0.02
ANSWER_S = 10.0

_running: list[ConnectorProcess] = []  # more than one only if a test runs several workers in one process


class ConnectorProcess:
    """A connector from `start` until `stop`. Celery's pool processes inherit this object.

    Attributes:
        guard: The link to the guard.
        has_connected: Set this once it has opened a session.
    """

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self._pid = os.getpid()
        self._process: subprocess.Popen[bytes] | None = None
        self._door, self._its_door = socket.socketpair()
        own_end, self._guards_end = socket.socketpair()
        self.guard = GuardLink(own_end)
        self.has_connected = False

    @property
    def is_own(self) -> bool:
        """Whether this is Celery's main process."""
        return self._pid == os.getpid()

    def start(self) -> None:
        """Raise `SettingsError` if the cluster's address or the credentials are unusable."""
        broker = self.broker
        broker.broadcasts  # noqa: B018 - validates them
        values = {"api": broker.addresses, **asdict(broker.credentials)}
        environment = os.environ | {f"QUORATE_{name.upper()}": value for name, value in values.items() if value}
        environment.pop(links.RUNNER_VARIABLE, None)  # left by an earlier worker in this process
        with self._its_door, self._guards_end:
            passed = self._its_door.fileno(), self._guards_end.fileno()
            command = [sys.executable, "-P", "-m", PROGRAM, *map(str, (self._pid, *passed))]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=passed, env=environment)
        _running.append(self)

    def stop(self, is_urgent: Callable[[], bool]) -> bool:
        """Wait for the connector to finish, and return whether it has recorded all outcomes.

        It may be waiting for Kafka, or for a task that still runs in this process. An urgent stop does not wait for that.
        """
        if self in _running:
            _running.remove(self)
        with suppress(OSError), self._door, self._its_door:
            self._door.shutdown(socket.SHUT_WR)
        if self._process is None:
            return True
        urgent_until_s = time.monotonic() + EXIT_S
        for _ in polling(EXIT_S + RECORDING_S, EXIT_POLL_S):
            if self._process.poll() is not None or (is_urgent() and time.monotonic() >= urgent_until_s):
                break
        self._outbox.close()
        if self._process.returncode is not None:
            self.guard.close()
        return self._process.returncode == 0

    def open_link(self) -> Link:
        """Return a new link. If the connector has ended, so has the link."""
        own, its = socket.socketpair()
        with its, suppress(OSError):
            socket.send_fds(self._door, [b"L"], [its.fileno()])
        return Link(own)

    @cached_property
    def _outbox(self) -> Link:
        return self.open_link()

    def publish(self, broadcast: Broadcast) -> None:
        self._outbox.send(links.Carry([broadcast]))

    def ask(self, message: links.Retried) -> None:
        """Send a message from any process, and wait until the connector has it. Raises `Unavailable`."""
        with closing(self.open_link()) as link, suppress(OSError):
            link.send(message)
            if links.readable([link], ANSWER_S) and link.read():
                return
        raise Unavailable("the worker's connection to the cluster has ended")


def connector_for(broker: Broker) -> ConnectorProcess | None:
    """Return the connector of the Celery worker that this process belongs to, if it is connected to this cluster."""
    return next((each for each in reversed(_running) if each.broker.addresses == broker.addresses), None)
