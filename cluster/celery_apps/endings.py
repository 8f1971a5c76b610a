"""Tells Celery about tasks that have ended outside its tracer, so that no result, chord or record waits forever."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import states
from celery.app.trace import build_tracer
from celery.exceptions import Terminated, WorkerLostError

from quorate.cluster.celery_apps.messages import Message, Packed, unpack
from quorate.cluster.celery_apps.task_runs import RECORDED, QueuedTask
from quorate.cluster.values.task import TaskState
from quorate.executor import Answer, CheckResult, Context, checks
from quorate.executor.internal_api import ask


def report_ending(queued: QueuedTask, key: int, message: Message, error: str) -> None:
    """Report a dead task as a lost worker. Without an `error`, report a task that was to be terminated."""
    client, task_id = queued.broker.client, message["headers"]["id"]
    if error.startswith(RECORDED) or _state(queued, task_id) in (states.SUCCESS, states.REVOKED):
        return
    if client.find_alias(str(task_id)) not in (0, key):  # its retry was published, and has the ID now
        return
    if not error and client.status(key).state is not TaskState.CANCELLED:
        return
    request = queued.request(message)
    try:
        raise WorkerLostError(f"Worker exited prematurely: {error}") if error else Terminated("SIGTERM")
    except (WorkerLostError, Terminated):
        with _replaced(queued.task, reject_on_worker_lost=False):  # those attempts are used up
            request.on_failure(ExceptionInfo())


@dataclass(frozen=True, slots=True)
class TaskCheck:
    """Calls an exactly-once task's check with the arguments of the Celery call.

    If the effect has happened, the task does not run again. The tracer then runs without the task's body, so that its
    result, which is None, is stored and its workflow continues.
    """

    queued: QueuedTask
    check: checks.Check

    @property
    def is_fencing(self) -> bool:
        return self.check.is_fencing

    @property
    def settle_s(self) -> float:
        return self.check.settle_s

    def __call__(self, context: Context, /, *described: Any, celery_message: Packed = (), **_: Any) -> CheckResult:  # type: ignore[assignment]
        queued, task = self.queued, self.queued.task
        request = queued.request(unpack(celery_message))
        result = ask(self.check, context, request.args, request.kwargs)
        if result.answer is Answer.DONE and _state(queued, request.id) != states.SUCCESS:
            with _replaced(task, run=lambda *args, **kwargs: None):
                trace = build_tracer(task.name, task, hostname=request.hostname, app=queued.worker.app)
                trace(request.id, request.args, request.kwargs, vars(request._context))
        return result


def _state(queued: QueuedTask, task_id: str) -> str | None:
    """Return the task's state, or None if the application has no result backend."""
    backend = queued.task.backend
    return str(backend.get_state(task_id)) if hasattr(backend, "_get_task_meta_for") else None


@contextmanager
def _replaced(task: Any, **attributes: Any) -> Iterator[None]:
    """Change attributes of a Celery task for a while. Its process runs nothing else meanwhile."""
    before = {name: getattr(task, name) for name in attributes}
    vars(task).update(attributes)
    try:
        yield
    finally:
        vars(task).update(before)
