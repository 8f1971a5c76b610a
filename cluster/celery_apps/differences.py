"""Names `celery worker` at the start of `--celery-app` if the application needs something that only it has."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Any

from celery import signals
from celery.app.defaults import DEFAULT_TASK_LOG_FMT
from celery.utils.imports import symbol_by_name
from celery.worker import strategy

from quorate.cluster.celery_apps.broker_settings import QUEUE_ORDERS

_log = logging.getLogger(__name__)


def check_differences(worker: Any) -> None:
    """Log a warning for each ignored feature, and an error for each task that will fail."""
    app = worker.app
    for name, task in app.tasks.items():
        if symbol_by_name(task.Strategy) is not strategy.default and _may_be_consumed(app, task):
            _log.error(
                "task %s has its own Strategy, which --celery-app ignores, so it may fail: use `celery worker` for it, "
                "and route it to a queue that is not in --celery-queues",
                name,
            )
        if getattr(task, "retry_on_worker_lost", False) and _may_be_consumed(app, task):  # new in Celery 5.7
            _log.warning(
                "task %s has retry_on_worker_lost, but with --celery-app the lost run is dead-lettered too, and the "
                "retry goes to the end of its order key: use `celery worker` to avoid that",
                name,
            )
    for feature in _ignored_features(worker):
        _log.warning("--celery-app ignores %s: use `celery worker` if you need that", feature)


def _may_be_consumed(app: Any, task: Any) -> bool:
    """Return whether a call without options would reach one of the selected queues."""
    selected = set(app.amqp.queues.consume_from)  # first, because routing may add a queue
    try:
        return app.amqp.router.route(dict(task._get_exec_options()), task.name)["queue"].name in selected
    except Exception:  # the application's router may need the arguments of a call
        return True


def _ignored_features(worker: Any) -> Iterator[str]:
    conf = worker.app.conf
    if steps := sorted(str(step) for kind in ("worker", "consumer") for step in worker.app.steps[kind]):
        yield f"the boot steps {', '.join(steps)}"
    if worker.max_memory_per_child:
        yield "worker_max_memory_per_child"
    if conf.worker_pool not in ("prefork", "processes"):
        yield f"worker_pool={conf.worker_pool!r}"
    order = conf.broker_transport_options.get("queue_order_strategy", QUEUE_ORDERS[0])
    if order != QUEUE_ORDERS[0] and len(worker.app.amqp.queues.consume_from) > 1:
        yield f"queue_order_strategy={order!r}"
    if conf.worker_cancel_long_running_tasks_on_connection_loss:
        yield "worker_cancel_long_running_tasks_on_connection_loss"
    if conf.worker_send_task_events:
        yield "worker_send_task_events"
    if conf.worker_task_log_format != DEFAULT_TASK_LOG_FMT:
        yield "worker_task_log_format"
    if signals.heartbeat_sent.receivers:
        yield "the receivers of heartbeat_sent"
