"""Runs one attempt of a Django task in a worker, with its context and signals."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from traceback import format_exception
from typing import Any

from asgiref.sync import sync_to_async
from django.core.exceptions import ImproperlyConfigured

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.django_tasks import api
from quorate.cluster.django_tasks.records import ARGUMENT_BYTES_MAX, Call, Run, as_dict, from_stored
from quorate.cluster.django_tasks.result_ids import ResultId
from quorate.cluster.django_tasks.results import (
    datetime_from_ms,
    new_result,
    set_finished,
    set_running,
    signing_secrets,
)
from quorate.executor import Context, encode_arguments, encode_value
from quorate.executor.internal_api import TRACEBACK_CHARS_MAX, retry_later_in, utf8_safe


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskContext(api.TaskContext):  # type: ignore[misc]
    """The context of a task with `takes_context=True`. It adds one attribute to Django's `TaskContext`.

    Attributes:
        quorate: Quorate's own `Context`, with the task's `key`, `progress` and `cancelled`.
    """

    quorate: Context


class TaskRun:
    """One attempt of `task`. `args` and `kwargs` are the stored arguments.

    It keeps two records up to date: `_result`, the `TaskResult` that Django's signals receive, and `_run`, the `Run`
    that the cluster stores as the task's result.

    Once the function has returned, it has had its effect and must not be retried. If Django rejects the return value,
    the attempt therefore still succeeds for the cluster, and the stored `Run` has the error. For the same reason, a
    receiver of `task_finished` cannot fail the attempt.
    """

    def __init__(self, task: Any, context: Context, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        is_small = len(encode_arguments(args, kwargs)) <= ARGUMENT_BYTES_MAX
        args, kwargs = from_stored([list(args), kwargs])
        call = Call.decode(context.metadata)  # the options it was enqueued with; None unless Django enqueued it
        task = task if call is None else _as_enqueued(task, call)
        result_id = ResultId(task.module_path, context.key, 0 if call is None else call.enqueued_ms)
        secret, *_former_secrets = signing_secrets()

        self._result = result = new_result(task, result_id.signed(secret), result_id.enqueued_ms, args, kwargs)
        self._function = task.func
        self._kwargs = kwargs
        self._has_returned = False
        self._args = [TaskContext(task_result=result, quorate=context), *args] if task.takes_context else args
        self._signal_kwargs = {"sender": type(task.get_backend()), "task_result": result}

        worker = f"{socket.gethostname()}-{os.getpid()}"
        self._run = Run(attempts=context.attempt, worker=worker, started_ms=wall_clock_ms())
        if is_small:
            # `result` has its own copies of the arguments, which the function cannot modify.
            self._run = replace(self._run, args=result.args, kwargs=result.kwargs)
        set_running(result, self._run.attempts, self._run.worker, self._run.started_ms)

    def run(self) -> dict[str, Any]:
        """Call the function, and return the result to store. Its exceptions propagate to the retry policy."""
        api.signals.task_started.send(**self._signal_kwargs)
        try:
            self._returned(self._function(*self._args, **self._kwargs))
        except Exception as error:
            if retry_later_in(error) is not None:  # the task will run again, so it has neither failed nor finished
                raise
            self._failed(error)
            # Sent inside the `except` block, so that Django logs the exception.
            api.signals.task_finished.send_robust(**self._signal_kwargs)
            if not self._has_returned:
                raise
        else:
            api.signals.task_finished.send_robust(**self._signal_kwargs)
        return as_dict(self._run)

    async def run_async(self) -> dict[str, Any]:
        """Like `run`, for a coroutine function. Unlike `Signal.asend`, `sync_to_async` keeps the current exception."""
        await sync_to_async(api.signals.task_started.send)(**self._signal_kwargs)
        send_finished = sync_to_async(api.signals.task_finished.send_robust)
        try:
            self._returned(await self._function(*self._args, **self._kwargs))
        except Exception as error:
            if retry_later_in(error) is not None:
                raise
            self._failed(error)
            await send_finished(**self._signal_kwargs)
            if not self._has_returned:
                raise
        else:
            await send_finished(**self._signal_kwargs)
        return as_dict(self._run)

    def _returned(self, value: Any) -> None:
        """Record the value, or raise an exception if it is not JSON or is too large."""
        self._has_returned = True
        run = replace(self._run, return_value=api.normalize_json(value), finished_ms=wall_clock_ms())
        encode_value(as_dict(run))  # called only to raise if the run cannot be stored
        self._run = run
        set_finished(self._result, run)

    def _failed(self, error: Exception) -> None:
        name = f"{type(error).__module__}.{type(error).__qualname__}"
        traceback = utf8_safe("".join(format_exception(error))[-TRACEBACK_CHARS_MAX:])
        self._run = replace(self._run, error_class=name, traceback=traceback, finished_ms=wall_clock_ms())
        set_finished(self._result, self._run)


def _as_enqueued(task: Any, call: Call) -> Any:
    """Return `task` with the options it was enqueued with, or unchanged if its queue or backend no longer exists."""
    with suppress(api.InvalidTask, ImproperlyConfigured):
        return task.using(
            priority=call.priority,
            queue_name=call.queue_name,
            run_after=datetime_from_ms(call.run_after_ms),
            backend=call.backend,
        )
    return task
