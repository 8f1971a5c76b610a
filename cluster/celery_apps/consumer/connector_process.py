"""Starts a Celery worker's connector process, and opens links to it."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from contextlib import closing, suppress
from functools import cached_property

from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.links import Link
from quorate.cluster.values.broadcasts import Broadcast
from quorate.cluster.values.errors import Unavailable

PROGRAM = "quorate.cluster.celery_apps.consumer.connector"
EXIT_S = 10.0  # for reporting the last outcomes and closing the session
ANSWER_S = 10.0

_running: list[ConnectorProcess] = []  # more than one only if a test runs several workers in one process


class ConnectorProcess:
    """A connector from `start` until `stop`. Celery's pool processes inherit this object."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self._pid = os.getpid()
        self._process: subprocess.Popen[bytes] | None = None
        self._door, self._its_door = socket.socketpair()

    @property
    def is_own(self) -> bool:
        """Whether this is Celery's main process."""
        return self._pid == os.getpid()

    def start(self) -> None:
        """Raise `SettingsError` if the cluster's address or the credentials are unusable."""
        broker = self.broker
        broker.broadcasts  # noqa: B018 - validates them
        values = {"API": broker.addresses, "TOKEN": broker.token, "CA": broker.ca, "CERTIFICATE": broker.certificate}
        environment = os.environ | {f"QUORATE_{name}": value for name, value in values.items() if value}
        with self._its_door as door:
            command = [sys.executable, "-P", "-m", PROGRAM, str(self._pid), str(door.fileno())]
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, pass_fds=[door.fileno()], env=environment
            )
        _running.append(self)

    def stop(self) -> None:
        """Wait for the connector to finish. It stays longer only for a task that still runs in this process."""
        if self in _running:
            _running.remove(self)
        with suppress(OSError), self._door, self._its_door:
            self._door.shutdown(socket.SHUT_WR)
        if self._process is not None:
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(EXIT_S)
            self._outbox.close()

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
