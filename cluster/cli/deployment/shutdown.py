"""The signals that stop a node or a worker: the first starts a graceful shutdown, and a second interrupts the tasks."""

from __future__ import annotations

import logging
import math
import os
import secrets
import socket
import time

from quorate.cluster.stop_flag import StopFlag
from quorate.cluster.values.configuration.module_sources import SHUTDOWN_VARIABLE

SAME_SIGNAL_S = 0.2  # one Ctrl-C arrives twice if a parent process, such as an init, also forwards it
AFTER_FAILURE_S = 10.0  # the default grace period of a process that has failed, and so must make way for a new one

_log = logging.getLogger(__name__)


class Shutdown:
    """Create this before the handlers are loaded. `grace_s` is the setting, and `stop` is set by the first signal.

    With a Celery application, the process that sends `worker_shutting_down` connects to a socket of this object, and is
    never accepted. Closing the socket ends that connection.
    """

    def __init__(self, grace_s: float | None, celery_app: str = "") -> None:
        self.stop = StopFlag()
        self._grace_s = grace_s
        self._first_signal_s = math.inf
        self._is_repeated = False
        self._socket = socket.socket(socket.AF_UNIX) if celery_app else None
        if self._socket is not None:
            name = os.environ[SHUTDOWN_VARIABLE] = f"quorate-shutdown-{secrets.token_hex(16)}"
            self._socket.bind(f"\0{name}")
            self._socket.listen(socket.SOMAXCONN)

    def on_signal(self, *_: object) -> None:
        self.signaled(time.monotonic())

    def signaled(self, now: float) -> None:
        self._first_signal_s = min(self._first_signal_s, now)
        self._is_repeated |= now > self._first_signal_s + SAME_SIGNAL_S
        self.stop.set()

    def is_repeated(self) -> bool:
        """Return whether a second signal has arrived."""
        return self._is_repeated

    def start(self, *, is_requested: bool) -> float:
        """Return the grace period, and announce the shutdown if a signal has requested it, rather than a failure."""
        if not is_requested:
            return AFTER_FAILURE_S if self._grace_s is None else self._grace_s
        _log.info("shutdown_started: running tasks may finish; a second SIGTERM or Ctrl-C interrupts them")
        if self._socket is not None:
            self._socket.close()
        return math.inf if self._grace_s is None else self._grace_s
