"""Tells Celery about tasks that have ended outside its tracer, so that no result, chord or record waits forever."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import states
from celery.app import trace
from celery.exceptions import Terminated, WorkerLostError

from quorate.cluster.celery_apps.messages import Message, Packed, unpack
from quorate.cluster.celery_apps.task_runs import QueuedTask
from quorate.cluster.celery_apps.time_limits import was_killed_by_limit
from quorate.cluster.values.celery_endings import RECORDED
from quorate.cluster.values.task import TaskState
from quorate.executor import Answer, CheckResult, Context, checks
from quorate.executor.internal_api import ask


def report_ending(queued: QueuedTask, key: int, message: Message, error: str) -> None:
    """Report a dead task as a lost worker or a timeout. Without an `error`, report a task that was to be terminated."""
    client, task_id = queued.broker.client, message["headers"]["id"]
    if error.startswith(RECORDED) or queued.state(task_id) in (states.SUCCESS, states.REVOKED):
        return
    # Another task with this ID is its retry, or else its predecessor, whose submit was repeated.
    if (other := queued.broker.find(task_id)) not in (0, key) and queued.broker.own_keys([other]):
        has_ended = client.status(other).state in (TaskState.DONE, TaskState.DEAD)
        if not has_ended or queued.state(task_id) in states.READY_STATES:
            return
    if not error and client.status(key).state is not TaskState.CANCELLED:
        return
    request = queued.request(message)
    if was_killed_by_limit(error):
        request.on_timeout(False, request.time_limits[0] or queued.task.time_limit)
        return
    try:
        raise WorkerLostError(f"Worker exited prematurely: {error}") if error else Terminated("SIGTERM")
    except (WorkerLostError, Terminated):
        with replaced(queued.task, reject_on_worker_lost=False):  # those attempts are used up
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
        if result.answer is Answer.DONE and queued.state(request.id) != states.SUCCESS:
            with replaced(task, run=lambda *args, **kwargs: None):
                tracer = trace.build_tracer(task.name, task, hostname=request.hostname, app=queued.worker.app)
                tracer(request.id, request.args, request.kwargs, vars(request._context))
        return result


@contextmanager
def replaced(task: Any, **attributes: Any) -> Iterator[None]:
    """Change attributes of a Celery task for a while. Its process runs nothing else meanwhile."""
    before = {name: getattr(task, name) for name in attributes}
    vars(task).update(attributes)
    try:
        yield
    finally:
        vars(task).update(before)
