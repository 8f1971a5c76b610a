"""Runs a message with Celery's `Request` and tracer, and turns the outcome into that of a handler."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NoReturn

import kombu
from celery import signals, states
from celery.exceptions import Ignore, Retry
from celery.utils.imports import symbol_by_name
from celery.worker import state
from kombu.serialization import prepare_accept_content

from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.messages import IS_DUPLICATE, OPTIONS, Message, handler_of, inherit_options, task_of
from quorate.cluster.celery_apps.publishing import intercept
from quorate.cluster.celery_apps.time_limits import HardTimeLimit, time_limits
from quorate.cluster.values.celery_endings import RECORDED
from quorate.cluster.values.celery_revocations import REVOKED
from quorate.cluster.values.errors import Refused
from quorate.executor import Context, Guarantee, RetryLater
from quorate.executor.internal_api import ForeignError, TaskExpired, TaskWithdrawn, class_names, logged_alias


@dataclass(frozen=True, slots=True)
class QueuedTask:
    """One Celery task on one stored queue. `worker` is Celery's `WorkController`, and `guarantee` is the handler's."""

    worker: Any
    broker: Broker
    task: Any
    queue: str
    guarantee: Guarantee

    def request(self, message: Message, on_reject: Callable[..., object] = lambda *_: None) -> Any:
        """Return the task's `Request`, which decodes the body if `accept_content` allows its type."""
        app, properties = self.worker.app, message["properties"]
        received = kombu.Message(
            body=message["body"],
            content_type=message["content-type"],
            content_encoding=message["content-encoding"],
            headers=message["headers"],
            properties=properties,
            delivery_info=properties["delivery_info"],
            accept=prepare_accept_content(app.conf.accept_content),
        )
        if received.errors:  # from decompressing the body
            received._reraise_error()
        request_class = symbol_by_name(self.task.Request)
        return request_class(received, on_reject=on_reject, app=app, hostname=self.worker.hostname, task=self.task)

    def state(self, task_id: str) -> str | None:
        """Return a call's state, or None if the application has no result backend."""
        backend = self.task.backend
        return str(backend.get_state(task_id)) if hasattr(backend, "_get_task_meta_for") else None


class TaskRun:
    """One run of a message. It is also the pool of its `Request`, which runs the task in this process."""

    def __init__(self, queued: QueuedTask, context: Context, message: Message) -> None:
        self._queued = queued
        self._context = context
        self._message = message
        self._options = message["properties"].get(OPTIONS) or {}
        self._next: Message | None = None  # replaces the message in the next attempt
        self._error: BaseException | None = None
        self._traceback: str | None = None
        if context.lost_attempts:
            message["properties"]["delivery_info"]["redelivered"] = True

    def run(self) -> None:
        """Run the task unless it is revoked or expired. Raise unless it is done."""
        is_duplicate = self._message["properties"].get(IS_DUPLICATE)
        if is_duplicate and self._queued.state(self._message["headers"]["id"]) in states.READY_STATES:
            return  # the original had the same ID, and keeps its result
        is_revoked, request = is_duplicate or self._context.metadata == REVOKED, self._decode()
        if is_revoked:
            state.revoked.add(request.id)
        try:
            if request.revoked():  # tells the result backend and the signal's receivers
                is_expired = not is_revoked and self._context.attempt == 1
                raise (TaskExpired if is_expired else TaskWithdrawn)(f"Celery has discarded task {request.id}")
        finally:
            state.revoked.discard(request.id)
        signals.task_received.send(sender=self._queued.worker.consumer, request=request)
        self._queued.task.quorate_context = self._context
        token = intercept.set(self._intercept)
        alias_token = logged_alias.set(str(request.id))
        try:
            request.execute_using_pool(self)
        finally:
            logged_alias.reset(alias_token)
            intercept.reset(token)
            state.task_ready(request)
        if self._next is not None:
            self._retry(self._next)
        if self._error is not None and not isinstance(self._error, Ignore | Retry):
            self._fail(self._error)

    def _decode(self) -> Any:
        try:
            return self._queued.request(self._message, self._on_reject)
        except Exception as error:
            self._queued.task.backend.mark_as_failure(self._message["headers"]["id"], error)
            self._fail(error)

    def apply_async(
        self,
        trace: Callable[..., Any],
        args: Sequence[Any],
        *,
        accept_callback: Callable[[int, float], object],
        timeout_callback: Callable[[bool, float | None], object],
        callback: Callable[[Any], object],
        soft_timeout: float | None,
        timeout: float | None,
        **_: Any,
    ) -> None:
        """Run the tracer, and report to the `Request` as Celery's pools do."""
        accept_callback(os.getpid(), time.monotonic())
        try:
            with time_limits(soft_timeout, timeout, lambda: timeout_callback(True, soft_timeout)):
                outcome = has_failed, info, _runtime_s = trace(*args)
        except HardTimeLimit:
            self._error = TimeoutError(f"the task ran longer than its time limit of {timeout:g} s")
            timeout_callback(False, timeout)
            return
        if has_failed:
            is_wrapped = type(info.exception).__name__ == "ExceptionWithTraceback"
            self._error, self._traceback = info.exception.exc if is_wrapped else info.exception, info.traceback
        callback(outcome)

    def _on_reject(self, logger: object, errors: object, requeue: bool) -> None:
        if requeue:
            self._message["properties"]["delivery_info"]["redelivered"] = True
            self._next = self._message

    def _intercept(self, queue: str, message: Message) -> bool:
        """Take the task's own retry as its next attempt, so that it keeps its key, its order and its check.

        An at-most-once task has only one attempt, so its retry is a new task with the same options.
        """
        own, headers = self._message["headers"], message["headers"]
        if headers["id"] != own["id"]:
            return False
        is_retry = headers.get("retries", 0) > own.get("retries", 0)
        inherited = inherit_options(message, self._options) if is_retry else {}
        if self._options.get("guarantee", self._queued.guarantee) == Guarantee.AT_MOST_ONCE:
            if "order_key" in inherited:
                raise Refused("a retry would lose its position in its order key: give the task acks_late=True")
            return False
        if is_retry and handler_of(headers["task"], queue) == self._context.handler:
            task_of(queue, message)  # raises now if the message is too large
            self._next = message
        return self._next is message

    def _retry(self, message: Message) -> NoReturn:
        task = task_of(self._queued.queue, message)
        retry = RetryLater(max(0.0, task.at_ms / 1000 - time.time()), str(self._error or ""))
        retry.next_arguments = task.arguments
        raise retry

    def _fail(self, error: BaseException) -> NoReturn:
        text = f"{RECORDED}{type(error).__name__}: {error}"
        raise ForeignError(text, self._traceback, class_names(type(error)), is_final=True)
