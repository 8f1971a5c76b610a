"""Runs the calls that the imitation of Celery stored (`imitation_format.py`) with the tasks of the real library.

List this module in `--handlers`, beside the application. It declares the handlers that the imitation declared. A result
goes to the application's result backend, and to the cluster, where the next step of a workflow reads it.
"""

from __future__ import annotations

import inspect
import socket
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, NoReturn

import kombu
from celery import current_app, states
from celery.app import trace
from celery.app.task import Context as Request
from celery.exceptions import Ignore, Reject
from celery.result import allow_join_result
from celery.utils.time import rate
from kombu.utils import json

from quorate.cluster.celery_apps.broker import SCHEME
from quorate.cluster.celery_apps.endings import replaced
from quorate.cluster.celery_apps.imitation_format import (
    Input,
    Result,
    combine,
    dump_result,
    dump_retry,
    load_call,
    load_result,
    mentions_retry,
)
from quorate.cluster.celery_apps.messages import Message
from quorate.cluster.celery_apps.publishing import intercept
from quorate.cluster.celery_apps.time_limits import HardTimeLimit, time_limits
from quorate.cluster.celery_apps.transport import Transport
from quorate.cluster.client.client import Client
from quorate.cluster.client.handles import TIMEOUT_S, Finished
from quorate.cluster.values.errors import Refused, ResultGone, SettingsError, WasCancelled
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.task_ids import parse_key, uuid_of
from quorate.executor import Context, Guarantee, Retry, RetryLater, TaskDied, decode_value, handler
from quorate.executor.internal_api import DEATHS, on_modules_loaded


def stored_result(task_id: str, timeout_s: float = TIMEOUT_S) -> Any:
    """Wait for a call that the imitation submitted, and return its value. Raises the errors of `Client.result`."""
    if (key := parse_key(task_id)) is None:
        raise Refused(f"{task_id[:50]!r} is not an ID of the imitation of Celery: pass it to AsyncResult")
    result = load_result(_client(current_app).result(key, timeout_s))
    if result.state == states.REVOKED:
        raise WasCancelled(f"task {key} expired before it was due")
    return result.value


def _client(app: Any) -> Client:
    transport = app.connection_for_write().transport
    if not isinstance(transport, Transport):
        raise SettingsError(
            f"{__name__} needs a Celery application whose broker is Quorate: import the application, and set "
            f"CELERY_BROKER_URL to {SCHEME} or {SCHEME}HOST:PORT,..."
        )
    return transport.broker.client


def _declare_all() -> None:
    app = current_app._get_current_object()
    app.loader.import_default_modules()
    _client(app)
    for name, task in app.tasks.items():
        if not name.startswith("celery."):
            _declare(task)


def _declare(task: Any) -> None:
    def run(context: Context, /, *args: Any, **kwargs: Any) -> Any:
        return dump_result(_Run(task, context, args, kwargs).run())

    # At-most-once allows only one attempt, so the imitation made a task at-least-once if it could ask for a retry.
    code = getattr(inspect.unwrap(task.run), "__code__", None)
    may_retry = inspect.ismethod(task.run) or getattr(task, "autoretry_for", None) or mentions_retry(code)
    handler(
        name=task.name,
        guarantee=Guarantee.AT_LEAST_ONCE if task.acks_late or may_retry else Guarantee.AT_MOST_ONCE,
        retry=Retry(max_attempts=1, on={TaskDied: Retry(max_attempts=DEATHS if task.reject_on_worker_lost else 1)}),
        max_rate=None if task.app.conf.worker_disable_rate_limits else rate(task.rate_limit) or None,
        finishes_when_cancelled=True,
    )(run)


class _Replaced(Ignore):  # type: ignore[misc]
    """Ends a task that has called `replace`. Its argument is the replacement."""


class _Run:
    """One attempt of a stored call."""

    def __init__(self, task: Any, context: Context, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        self._task = task
        self._context = context
        self._call = load_call(args, kwargs)
        self._options = decode_value(context.metadata) if context.metadata else {}  # those of `apply_async`
        is_number = task.app.conf.get("task_id_format") == "number"
        self._id = str(context.key) if is_number else uuid_of(context.key, self._options.get("salt"))
        self._ignores_result = self._options.get("ignore_result", task.ignore_result)
        self._retry: Message | None = None

    def run(self) -> Result:
        """Return the call's result. After a result other than a success, its successors end without a run."""
        call, given = self._call, self._call.input
        if self._options.get("is_expired"):
            self._task.backend.mark_as_revoked(self._id, "expired")
            return Result(states.REVOKED)
        args = call.args
        if given is not None:
            by_key = {one.key: one for one in _client(self._task.app).group(self._context.after).results()}
            finished = [by_key[key] for key in self._context.after]
            results = [_result_of(one, given) for one in finished]
            watched = [] if given.failed is None else [states.FAILURE]
            if [one.state for one in results] != watched + [states.SUCCESS] * (len(results) - len(watched)):
                return Result(states.PENDING)
            if given.is_result:
                return self._succeed(combine(given.shape, iter(results)))
            if given.is_passed and given.failed is not None:
                args = [*self._failure_arguments(given.failed, finished[0]), *args]
            elif given.is_passed:
                args = [combine(given.shape, iter(results)), *args]
        return self._call_within_limits(args)

    def _call_within_limits(self, args: Sequence[Any]) -> Result:
        task, conf = self._task, self._task.app.conf
        soft_s, hard_s = task.soft_time_limit or conf.task_soft_time_limit, task.time_limit or conf.task_time_limit
        try:
            with time_limits(soft_s, hard_s, on_soft=lambda: None):
                return self._succeed([task(*item) for item in args]) if self._call.is_starmap else self._trace(args)
        except HardTimeLimit:
            error = TimeoutError(f"the task ran longer than its time limit of {hard_s:g} s")
            task.backend.mark_as_failure(self._id, error)
            raise error from None

    def _failure_arguments(self, request: Mapping[str, Any], failed: Finished) -> list[Any]:
        """Return the first arguments of an error callback, by Celery's rule."""
        details = [Request(request), failed.error, str(failed.error)]
        if not inspect.ismethod(self._task.run):
            with suppress(TypeError):
                inspect.signature(self._task.run).bind(*details, *self._call.args, **self._call.kwargs)
                return details
        return [request["id"]]

    def _trace(self, args: Sequence[Any]) -> Result:
        """Run the task with its hooks and signals, as a worker of Celery does."""
        task, call, headers = self._task, self._call, self._options.get("headers", {})
        is_redelivered = call.is_redelivered or self._context.lost_attempts > 0
        queue = self._options.get("queue", task.app.conf.task_default_queue)
        request = {
            **headers,
            **{name: self._options.get(name) for name in ("parent_id", "eta", "expires")},
            "id": self._id,
            "task": task.name,
            "root_id": self._options.get("root_id", self._id),
            "retries": max(0, self._context.attempt - 1 + call.retries),
            "ignore_result": self._ignores_result,
            "headers": headers,
            "hostname": socket.gethostname(),
            "delivery_info": {"exchange": "", "routing_key": queue, "redelivered": is_redelivered},
        }
        tracer = trace.build_tracer(task.name, task, app=task.app)
        token = intercept.set(self._take_retry)
        try:
            with replaced(task, replace=_replace):
                value, info, *_ = tracer(self._id, args, call.kwargs, request)
        finally:
            intercept.reset(token)
        if self._retry is not None:
            self._run_again(self._retry)
        if info is None:
            return self._result(value)
        error = info.retval
        if isinstance(error, _Replaced):
            with allow_join_result():  # the successors wait for this task, so it runs its replacement itself
                return self._succeed(error.args[0].apply().get())
        if isinstance(error, Ignore):
            return Result(states.PENDING)
        if isinstance(error, Reject) and error.requeue:
            raise RetryLater(0.0, str(error))
        raise error

    def _take_retry(self, queue: str, message: Message) -> bool:
        """Keep the task's own retry from being published, because the successors wait for this task."""
        if self._retry is None and message["headers"]["id"] == self._id:
            self._retry = message
        return self._retry is message

    def _run_again(self, message: Message) -> NoReturn:
        headers = message["headers"]
        args, kwargs, _ = kombu.Message(
            message["body"],
            content_type=message["content-type"],
            content_encoding=message["content-encoding"],
            headers=headers,
            accept={message["content-type"]},
        ).decode()
        due_s = datetime.fromisoformat(headers["eta"]).timestamp() if headers["eta"] else 0.0
        retry = RetryLater(max(0.0, due_s - time.time()), "the task has called retry")
        retry.next_arguments = dump_retry(args, kwargs, headers["retries"] - self._context.attempt)
        raise retry

    def _succeed(self, value: Any) -> Result:
        """Record a value that the tracer has not seen."""
        self._task.backend.mark_as_done(self._id, value, store_result=not self._ignores_result)
        return self._result(value)

    def _result(self, value: Any) -> Result:
        if self._ignores_result:
            return Result(states.SUCCESS)
        if self._task.app.conf.result_serializer == "json":
            with suppress(TypeError):  # a payload can hold more types than JSON
                value = json.loads(json.dumps(value))
        return Result(states.SUCCESS, value)


def _replace(replacement: Any) -> NoReturn:
    raise _Replaced(replacement)


def _result_of(finished: Finished, given: Input) -> Result:
    """Return the result of a predecessor. Raises `ResultGone` if it is lost and the step needs it."""
    if finished.error is None:
        return load_result(finished.value)
    if not isinstance(finished.error, ResultGone):
        return Result(states.FAILURE if finished.state is TaskState.DEAD else states.REVOKED)
    if given.failed is None and (given.is_passed or given.is_result):
        raise finished.error
    return Result(states.SUCCESS)


on_modules_loaded(_declare_all)
