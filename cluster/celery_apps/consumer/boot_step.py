"""The boot step that gives Celery's consumer a connector and a session. The transport adds it to `celery worker`."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import Any

from celery import bootsteps, signals
from celery.worker import state

from quorate.cluster.celery_apps.broker_settings import check_queues
from quorate.cluster.celery_apps.consumer.connector_process import ConnectorProcess
from quorate.cluster.celery_apps.consumer.declarations import task_declarations
from quorate.cluster.celery_apps.consumer.deliveries import Deliveries
from quorate.cluster.celery_apps.consumer.links import readable
from quorate.cluster.celery_apps.consumer.programs import prepare_celery
from quorate.cluster.celery_apps.transport import Transport
from quorate.cluster.values.errors import SettingsError
from quorate.executor import HandlerError

STARTING_POLL_S = 0.2  # how soon a shutdown is noticed while no node responds


class QuorateSession(bootsteps.StartStopStep):  # type: ignore[misc]
    """Celery stops and starts the step again after an error in its event loop, which opens a new session."""

    requires = ("celery.worker.consumer.tasks:Tasks", "celery.worker.consumer.control:Control")

    def include_if(self, consumer: Any) -> bool:
        return isinstance(consumer.conninfo.transport, Transport)

    def create(self, consumer: Any) -> None:
        """Start the connector, before the pool forks. Celery would only log any exception but `SystemExit`."""
        self._sessions: list[Deliveries] = []
        self._admitted: set[Any] = set()
        try:
            check_queues(consumer.app.amqp.queues.consume_from.values())
            self._tasks = task_declarations(consumer.app.tasks)
            self._connector = ConnectorProcess(consumer.conninfo.transport.broker)
            self._connector.start()
        except (HandlerError, SettingsError) as error:
            raise SystemExit(f"celery worker cannot start: {error}") from None
        controller = consumer.controller
        prepare_celery(is_green=controller.pool_cls.is_green)
        consumer.on_task_request = controller._process_task  # `StartGate` replaces the semaphore, which can overfill
        if wait := getattr(controller, "wait_for_soft_shutdown", None):  # new in Celery 5.5
            controller.wait_for_soft_shutdown = partial(self._leave_and, wait, consumer)
        # Celery would log that it ignores the setting, which `Deliveries` honors.
        logging.getLogger("celery.worker.consumer.tasks").addFilter(_is_not_about_prefetch)
        signals.task_received.connect(self._received, sender=consumer)
        signals.task_revoked.connect(self._revoked)

    def start(self, consumer: Any) -> None:
        """Return once the session is open, so that Celery's "ready" is true."""
        deliveries = Deliveries(
            consumer, self._connector.open_link(), self._connector.guard, self._tasks, self._admitted
        )
        self._sessions.append(deliveries)
        while not deliveries.is_ready:
            state.maybe_shutdown()
            deliveries.beat()
            if readable([deliveries.link], STARTING_POLL_S):
                deliveries.read()
        self._connector.has_connected = True
        consumer.task_consumer.channel.consume_tasks(deliveries)

    def stop(self, consumer: Any) -> None:
        for deliveries in self._sessions[-1:]:
            deliveries.leave()

    def _leave_and(self, wait: Callable[[], None], consumer: Any) -> None:
        """A soft shutdown blocks the event loop before it stops this step, and must not look like a frozen worker."""
        self.stop(consumer)
        wait()

    def shutdown(self, consumer: Any) -> None:
        signals.task_received.disconnect(self._received, sender=consumer)
        signals.task_revoked.disconnect(self._revoked)
        sessions, self._sessions = self._sessions, []
        for deliveries in sessions:
            deliveries.close()
        if not self._connector.stop(is_urgent=lambda: bool(state.should_terminate)):
            consumer.controller.exitcode = consumer.controller.exitcode or 1

    def _received(self, request: Any, **_: Any) -> None:
        self._sessions[-1].received(request)

    def _revoked(self, request: Any, expired: bool, **_: Any) -> None:
        for deliveries in self._sessions:
            deliveries.revoked(request, is_expired=expired)


def _is_not_about_prefetch(record: logging.LogRecord) -> bool:
    return "worker_disable_prefetch" not in str(record.msg)
