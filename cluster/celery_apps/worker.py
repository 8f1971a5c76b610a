"""Starts a Celery application as `celery worker` does, except for its consumer and its pool.

The preloader takes the role of Celery's main process, and the worker processes that of its pool's children.
"""

from __future__ import annotations

import atexit
import logging
import multiprocessing.util
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from celery import _state, signals
from celery.app import trace
from celery.app.utils import find_app
from celery.worker import WorkController

from quorate.cluster.celery_apps.broker import SCHEME, Broker
from quorate.cluster.celery_apps.broker_settings import check_queues
from quorate.cluster.celery_apps.declarations import declare_all
from quorate.cluster.celery_apps.differences import check_differences
from quorate.cluster.celery_apps.inspection import worker_name
from quorate.cluster.celery_apps.transport import Transport
from quorate.cluster.values.configuration.module_sources import SHUTDOWN_VARIABLE
from quorate.cluster.values.errors import QuorateError, SettingsError
from quorate.executor import on_worker_start, on_worker_stop
from quorate.executor.internal_api import is_checking

STOPPING, STOPPED = signal.SIGUSR1, signal.SIGUSR2  # for the process that sends the shutdown signals


class Worker(WorkController):  # type: ignore[misc]
    """Celery's own worker object, which is the sender of its signals. It is built, but never started."""

    is_quorate = True

    def on_before_init(self, **options: Any) -> None:
        trace.setup_worker_optimizations(self.app, self.hostname)
        signals.celeryd_init.send(sender=self.hostname, instance=self, conf=self.app.conf, options=options)

    def on_init_blueprint(self) -> None:
        """Send the logging signals, but leave the root logger to the node, which captures each task's output."""
        conf = self.app.conf
        settings = {"loglevel": logging.INFO, "logfile": None, "format": conf.worker_log_format, "colorize": False}
        if not signals.setup_logging.send(sender=None, **settings):
            if not logging.getLogger("celery.app.trace").level:  # the history records each run already
                logging.getLogger("celery.app.trace").setLevel(logging.WARNING)
            _configure_root_logger()
            signals.after_setup_logger.send(sender=None, logger=logging.getLogger(), **settings)
            signals.after_setup_task_logger.send(sender=None, logger=logging.getLogger("celery.task"), **settings)
        trace.setup_worker_optimizations(self.app, self.hostname)


def _configure_root_logger() -> None:
    """Set the level and the handler that the node would set later, because it leaves a configured logger alone.

    Each worker process replaces this handler with the node's, unless a receiver has given it a format or a filter.
    """
    root = logging.getLogger()
    if not any(each.level <= logging.INFO for each in root.handlers):
        root.addHandler(logging.StreamHandler())
        if root.level == logging.WARNING:  # Python's default
            root.setLevel(logging.INFO)


def start(app_name: str, queues: Sequence[str], name: str) -> None:
    """Import the application and declare its handlers."""
    app = find_app(app_name)
    app.set_current()
    worker = Worker(app=app, hostname=worker_name(name or "%h"), queues=list(queues) or None, pool="prefork")
    transport = app.connection_for_write().transport
    if not isinstance(transport, Transport):
        raise SettingsError(
            f"the broker of {app_name} is {transport.driver_type}, so its retries and workflows would leave the "
            f"cluster: set CELERY_BROKER_URL to {SCHEME} or {SCHEME}HOST:PORT,..."
        )
    transport.broker.client  # noqa: B018 - raises now if it has no address
    signals.celeryd_after_setup.send(sender=worker.hostname, instance=worker, conf=app.conf)
    check_queues(app.amqp.queues.consume_from.values())
    check_differences(worker)
    declare_all(worker, transport.broker)
    on_worker_start(partial(_start_process, worker))
    on_worker_stop(partial(_stop_process, worker))
    lifecycle = (signals.worker_ready, signals.worker_shutting_down, signals.worker_shutdown)
    if any(each.receivers for each in lifecycle) and not is_checking():
        _fork_lifecycle(worker, transport.broker)


def _start_process(worker: Any) -> None:
    """Do what Celery's `process_initializer` does, but leave the signal handlers and the logging as they are."""
    app = worker.app
    multiprocessing.util._run_after_forkers()  # type: ignore[attr-defined]  # resets Celery's connection pools
    _state._set_task_join_will_block(True)
    app.loader.init_worker_process()
    # The node captures what tasks print, so only an application that reads this logger needs Celery's redirection.
    readers = [
        each for each in logging.getLogger("celery.redirected").handlers if type(each) is not logging.NullHandler
    ]
    if readers and app.conf.worker_redirect_stdouts:
        app.log.redirect_stdouts(app.conf.worker_redirect_stdouts_level)
    for name, task in app.tasks.items():  # Sentry has replaced `trace.build_tracer` by now
        task.__trace__ = trace.build_tracer(name, task, app.loader, worker.hostname, app=app)
    signals.worker_process_init.send(sender=None)


def _stop_process(worker: Any) -> None:
    signals.worker_process_shutdown.send(sender=None, pid=os.getpid(), exitcode=0)


def _fork_lifecycle(worker: Any, broker: Broker) -> None:
    """Send `worker_ready` and the shutdown signals from a process of their own.

    A receiver of `worker_ready` may publish tasks or start threads. The preloader can do neither: the node serves its
    API only when a worker has started, and a process with threads cannot fork safely.
    """
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [STOPPING, STOPPED])
    if pid := os.fork():
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        atexit.register(_end_lifecycle, pid)
        return
    try:
        parent = os.getppid()
        multiprocessing.util._run_after_forkers()  # type: ignore[attr-defined]
        threading.Thread(target=_await_shutdown, name="shutdown", daemon=True).start()
        while os.getppid() == parent and not signal.sigpending() and not _is_reachable(broker):
            time.sleep(0.2)
        signals.worker_ready.send(sender=worker.consumer)
        received = _await_signal(parent, [STOPPING, STOPPED])
        signals.worker_shutting_down.send(sender=worker.hostname, sig="SIGTERM", how="Warm", exitcode=0)
        if received == STOPPING:
            _await_signal(parent, [STOPPED])
        signals.worker_shutdown.send(sender=worker)
        sys.stderr.flush()
    finally:
        os._exit(0)


def _await_shutdown() -> None:
    """Send this process `STOPPING` when the node or worker starts to shut down, unless the node is embedded."""
    with suppress(OSError, KeyError), socket.socket(socket.AF_UNIX) as connection:
        connection.connect(f"\0{os.environ[SHUTDOWN_VARIABLE]}")
        with suppress(ConnectionResetError):
            connection.recv(1)
        os.kill(os.getpid(), STOPPING)


def _await_signal(parent: int, numbers: Sequence[int]) -> int:
    """Return the first of these signals to arrive, or `STOPPED` if the preloader has died."""
    while os.getppid() == parent:
        if received := signal.sigtimedwait(numbers, 60):
            return received.si_signo
    return STOPPED


def _end_lifecycle(pid: int) -> None:
    os.kill(pid, STOPPED)
    os.waitpid(pid, 0)


def _is_reachable(broker: Broker) -> bool:
    with suppress(QuorateError):
        return bool(broker.query_client().queues())
    return False
