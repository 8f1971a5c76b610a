"""The shutdown of a node or a worker that has `--celery-app`. Like Celery's worker, it waits for the running tasks."""

from __future__ import annotations

import os
import secrets
import signal
import socket

import typer

from quorate.cluster.values.configuration.module_sources import SHUTDOWN_VARIABLE

GRACE_MAX_S = 86_400.0


class CeleryShutdown:
    """Create this before the handlers are loaded. Without a Celery application, it changes nothing.

    The process that sends `worker_shutting_down` connects to a socket of this object, and is never accepted. Closing
    the socket ends that connection.
    """

    def __init__(self, context: typer.Context, celery_app: str, grace_s: float) -> None:
        source = context.get_parameter_source("grace_s")
        self._waits = bool(celery_app) and source is not None and source.name == "DEFAULT"
        self._grace_s = grace_s
        self._socket = socket.socket(socket.AF_UNIX) if celery_app else None
        if self._socket is not None:
            name = os.environ[SHUTDOWN_VARIABLE] = f"quorate-shutdown-{secrets.token_hex(16)}"
            self._socket.bind(f"\0{name}")
            self._socket.listen(socket.SOMAXCONN)

    def start(self) -> float:
        """Notify the application of a shutdown that a signal has requested, and return the grace period."""
        if self._socket is not None:
            self._socket.close()
        if not self._waits:
            return self._grace_s
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C now ends the wait, as in Celery
        return GRACE_MAX_S
