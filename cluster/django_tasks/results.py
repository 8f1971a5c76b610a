"""Builds Django's `TaskResult` from a task's state in the cluster.

A task's key is part of the signed result ID. A `Run` has the details of a task's last attempt. A task in doubt is
reported as running until an operator decides.
"""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import TYPE_CHECKING, Any

from django.conf import settings
from django.utils import timezone
from django.utils.encoding import force_bytes

from quorate.cluster.django_tasks import api
from quorate.cluster.django_tasks.records import Run, from_dict, from_stored
from quorate.cluster.django_tasks.result_ids import ResultId
from quorate.cluster.values.errors import ResultGone, ResultLost
from quorate.cluster.values.task import TaskState, TaskStatus
from quorate.cluster.values.views import DeadFilter
from quorate.executor import PayloadError, decode_arguments
from quorate.executor.internal_api import ATTEMPTS_MAX, returns_none

if TYPE_CHECKING:
    from quorate.cluster.client.client import Client

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# The modules of Quorate's own exceptions, whose names are stored without the "quorate." prefix
_OWN_ERRORS = ("cluster.values.errors.", "consensus.errors.", "executor.errors.")


class _Lost(Enum):
    """A placeholder for a return value that no run has stored. It survives pickling, as in Django's cache."""

    VALUE = "lost"


class TaskResult(api.TaskResult):  # type: ignore[misc]
    """Django's result, which does not mistake a lost return value for `None`."""

    __slots__ = ()

    @property
    def return_value(self) -> Any:
        """The task's return value. Raises `ValueError` if it has none."""
        if (value := super().return_value) is _Lost.VALUE:
            raise ValueError("the task's check has confirmed its effect, but no run has stored a return value")
        return value


def signing_secrets() -> list[bytes]:
    """Return the secret that signs result IDs, followed by the former secrets, which are still accepted."""
    return [force_bytes(one) for one in (settings.SECRET_KEY, *settings.SECRET_KEY_FALLBACKS)]


def datetime_from_ms(at_ms: int) -> datetime | None:
    """Convert Unix milliseconds to a datetime, or 0 to None. As with `timezone.now()`, it is naive without `USE_TZ`."""
    if not at_ms:
        return None
    aware = _EPOCH + timedelta(milliseconds=at_ms)
    return aware if settings.USE_TZ else timezone.make_naive(aware, timezone.get_default_timezone())


def new_result(task: Any, result_id: str, enqueued_ms: int, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
    """Return the `TaskResult` of a task that has not started. Raises `TypeError` unless the arguments are JSON."""
    return TaskResult(
        task=task,
        id=result_id,
        status=api.Status.READY,
        enqueued_at=datetime_from_ms(enqueued_ms),
        started_at=None,
        last_attempted_at=None,
        finished_at=None,
        args=args,
        kwargs=kwargs,
        backend=task.backend,
        errors=[],
        worker_ids=[],
    )


def update(result: Any, **changes: Any) -> None:
    """Change a `TaskResult`. It is frozen for applications, and Django's own backends change it in the same way."""
    for name, value in changes.items():
        object.__setattr__(result, name, value)


def set_running(result: Any, attempt: int, worker: str, started_ms: int) -> None:
    """Record the latest attempt. Django counts attempts by their workers, so unknown workers are listed as ""."""
    worker_ids = [""] * (min(attempt, ATTEMPTS_MAX) - 1) + [worker]
    started = datetime_from_ms(started_ms)
    update(result, status=api.Status.RUNNING, worker_ids=worker_ids, started_at=started, last_attempted_at=started)


def set_finished(result: Any, run: Run) -> None:
    """Record the return value or error of the latest attempt."""
    errors = [api.TaskError(exception_class_path=run.error_class, traceback=run.traceback)] if run.error_class else []
    status = api.Status.FAILED if errors else api.Status.SUCCESSFUL
    update(
        result,
        status=status,
        errors=errors,
        finished_at=datetime_from_ms(run.finished_ms),
        _return_value=run.return_value,
    )


def fetch(client: Client, task: Any, result_id: str, parsed_id: ResultId) -> Any:
    """Return the current `TaskResult`. Raises `TaskResultDoesNotExist`, or the client's errors."""
    result = new_result(task, result_id, parsed_id.enqueued_ms, args=[], kwargs={})
    status = client.status(parsed_id.key)
    match status.state:
        case TaskState.UNKNOWN if status.error:
            raise api.TaskResultDoesNotExist(f"task {parsed_id.key}: {status.error}")
        case TaskState.UNKNOWN:
            pass  # the signature proves that the key was issued, so the node that answered is only lagging
        case TaskState.DELAYED | TaskState.WAITING | TaskState.RETRYING:
            update(result, worker_ids=[""] * min(status.attempt, ATTEMPTS_MAX))
        case TaskState.RUNNING | TaskState.IN_DOUBT:
            set_running(result, status.attempt, status.node or "", started_ms=0)
        case TaskState.CANCELLED:
            set_finished(result, Run(error_class="quorate.WasCancelled", traceback="the task was cancelled or purged"))
        case TaskState.EXPIRED:
            set_finished(
                result, Run(error_class="quorate.TaskDead", traceback="the task expired before it could start")
            )
        case TaskState.DONE | TaskState.DEAD:
            run = _returned(client, task, parsed_id.key) if status.state is TaskState.DONE else _dead(client, status)
            set_running(result, run.attempts, run.worker, run.started_ms)
            set_finished(result, run)
            update(result, args=run.args, kwargs=run.kwargs)
    return result


def _returned(client: Client, task: Any, key: int) -> Run:
    """Return the run that a successful task stored as its result.

    An interrupted exactly-once task may have been completed without another run, because its effect had already
    happened. It has stored no result, so its return value is known only if the function always returns `None`.
    """
    try:
        return from_dict(Run, client.result(key))
    except ResultLost:
        return Run(return_value=None if returns_none(task.func, inspect.signature(task.func)) else _Lost.VALUE)
    except ResultGone as gone:
        raise api.TaskResultDoesNotExist(str(gone)) from None


def _dead(client: Client, status: TaskStatus) -> Run:
    """Return the last run of a task in the dead-letter queue, or only its error if the entry has expired."""
    name = status.error_classes[0] if status.error_classes else "quorate.TaskDead"
    details: dict[str, Any] = {}
    for page in client.dead(DeadFilter(keys=(status.key,)), with_arguments=True):
        for dead in page.tasks:
            details["finished_ms"] = dead.died_ms
            if dead.attempts:
                details["attempts"], details["worker"] = dead.attempts[-1].attempt, dead.attempts[-1].node
            with suppress(PayloadError):  # the task may have failed because of its arguments
                details["args"], details["kwargs"] = map(from_stored, decode_arguments(dead.arguments or b""))
    error_class = f"quorate.{name}" if name.startswith(_OWN_ERRORS) else name
    return Run(error_class=error_class, traceback=status.full_error, **details)
