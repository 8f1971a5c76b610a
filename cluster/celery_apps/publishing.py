"""Submits the task messages that an application publishes."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import replace
from types import FrameType
from typing import Any

from celery import Celery, current_app
from celery._state import get_current_worker_task

from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.consumer.connector_process import connector_for
from quorate.cluster.celery_apps.consumer.links import Retried
from quorate.cluster.celery_apps.messages import (
    LINEAGE,
    OPTIONS,
    QUEUE,
    Message,
    as_duplicate,
    inherit_options,
    priority_of,
    task_of,
)
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.tags import inherit
from quorate.cluster.values.task import NewTask
from quorate.executor import Fault, Guarantee, RetryLater
from quorate.executor.internal_api import class_names

# Kombu repeats a failed publish with the same properties. This one has the task's key in each queue that was tried.
KEYS = "quorate_keys"

# In a worker, sees each message that the running task publishes, and returns whether it has taken the message.
intercept: ContextVar[Callable[[str, Message], bool] | None] = ContextVar("intercept", default=None)
# In the main process of `celery worker`, the `Request` whose process was lost. Celery may publish its retry there.
lost_request: ContextVar[Any] = ContextVar("lost_request", default=None)


def calling_app() -> Any:
    """Return the application that is publishing a task or a control command.

    A connection does not know its application, and may be shared by several. `current_app` is thread-local, and an
    empty application in a thread that has not set it.
    """
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        if frame.f_code.co_name in ("send_task", "broadcast"):
            caller = frame.f_locals.get("self")
            if isinstance(app := getattr(caller, "app", caller), Celery):
                return app
        frame = frame.f_back
    return current_app


def publish(broker: Broker, queues: list[str], message: Message, timeout_s: float | None) -> None:
    """Submit a message to each queue. After `Unavailable`, a second call with the same message creates no duplicate."""
    properties = message["properties"]
    keys, is_repeated = properties.get(KEYS, {}), KEYS in properties
    properties.pop(KEYS, None)
    number, default = int(properties["priority"] or 0), calling_app().conf.task_default_priority
    priority = priority_of(number, default, is_zero_highest=broker.is_zero_highest)
    patience_s = min(broker.query_s, broker.timeout_s) if is_repeated else broker.timeout_s
    client = broker.client_within(timeout_s or patience_s)
    for queue in map(broker.qualify, queues):
        if (intercept.get() or _keeps_position(broker))(queue, message):
            continue
        task = _as_subtask(replace(task_of(queue, message, priority), key=keys.get(queue, 0)))
        try:
            handle = client.submit_call(task)
        except Unavailable as error:
            properties[KEYS] = keys | {queue: task.key or error.key}
            raise
        if handle.is_new:
            keys[queue] = handle.key
        elif not client.find_alias(task.alias):
            # The duplicate has a Celery ID of its own, for which a caller or a chord may wait.
            client.submit_call(task_of(queue, as_duplicate(message), priority))


def _as_subtask(task: NewTask) -> NewTask:
    """In `celery worker`, give a task its parent and that parent's tags."""
    running = get_current_worker_task()
    properties = running is not None and getattr(running.request, "properties", None)
    if task.parent or not properties or LINEAGE not in properties:
        return task
    parent, tags = properties[LINEAGE]
    return replace(task, parent=parent, tags=inherit(tags, task.tags))


def _keeps_position(broker: Broker) -> Callable[[str, Message], bool]:
    """Return the `intercept` for a task in `celery worker`.

    A retry inherits its call's options. With an order key, it becomes the next attempt of the same task, because a new
    task would go to the end of that order.
    """

    def take(queue: str, message: Message) -> bool:
        headers, lost = message["headers"], lost_request.get()
        if (task := get_current_worker_task() if lost is None else lost.task) is None:
            return False
        call = task.request if lost is None else lost._context
        if call.id != headers["id"] or headers.get("retries", 0) <= call.retries:
            return False
        own = getattr(call, "properties", None) or {}
        inherited = inherit_options(message, own.get(OPTIONS) or {})
        if "order_key" not in inherited or (headers["task"], queue) != (task.name, own.get(QUEUE)):
            return False
        guarantee = inherited.get("guarantee") or (getattr(task, OPTIONS, None) or {}).get("guarantee")
        if guarantee == Guarantee.AT_MOST_ONCE:
            raise Refused("a retry would lose its position in its order key: remove the guarantee at-most-once")
        if (connector := connector_for(broker)) is None:
            raise Refused("a retry would lose its position in its order key: set worker_pool_start_method to fork")
        retry = task_of(queue, message)
        after_s = max(0.0, retry.at_ms / 1000 - time.time())
        connector.ask(
            Retried(own["delivery_tag"], Fault(class_names(RetryLater), after_s, next_arguments=retry.arguments))
        )
        return True

    return take
