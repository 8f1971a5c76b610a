"""Declares the handlers of a Celery application, with the options that its tasks and settings call for."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from celery.utils.time import rate

from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.endings import TaskCheck, report_ending
from quorate.cluster.celery_apps.messages import OPTIONS, REVOCATION, Packed, handler_of, unpack
from quorate.cluster.celery_apps.task_runs import QueuedTask, TaskRun
from quorate.cluster.values.celery_endings import ENDED
from quorate.cluster.values.task import CELERY_MESSAGE
from quorate.executor import Context, Guarantee, HandlerError, Limit, Retry, TaskDied, checks, handler
from quorate.executor.internal_api import DEATHS, SHARED_VERSION, WORKER_CONCURRENCY, as_check, load_check

# The options of `@handler` that a Celery task may declare. Celery has its own retries and time limits.
HANDLER_OPTIONS = frozenset(
    {"lane", "guarantee", "check", "check_when", "check_timeout_s", "settle_s", "version", "limits"}
    | {"max_running", "max_rate", "recycle_after", "concurrency", "setup"}
)


def declare_all(worker: Any, broker: Broker) -> None:
    """Declare each task on each queue that Celery's `WorkController` has selected. Raises `HandlerError`."""
    handler(name=REVOCATION, version=SHARED_VERSION, guarantee=Guarantee.AT_LEAST_ONCE)(_revocation)
    for queue in worker.app.amqp.queues.consume_from:
        _declare_queue(worker, broker, broker.qualify(queue))


def _revocation() -> None:
    """Do nothing, because only the task's idempotency key matters."""


def _declare_queue(worker: Any, broker: Broker, queue: str) -> None:
    queued_tasks: dict[str, QueuedTask] = {}

    @handler(name=handler_of(ENDED, queue), guarantee=Guarantee.AT_LEAST_ONCE)
    def ended(key: int, args: Sequence[Any], kwargs: Mapping[str, Packed], error: str) -> None:
        message = unpack(kwargs[CELERY_MESSAGE])
        report_ending(queued_tasks[message["headers"]["task"]], key, message, error)

    for name, task in worker.app.tasks.items():
        options = handler_options(worker, task)
        queued_tasks[name] = QueuedTask(worker, broker, task, queue, options["guarantee"])
        _declare(queued_tasks[name], options)


def _declare(queued: QueuedTask, options: dict[str, Any]) -> None:
    def run(args: str, kwargs: str, *, celery_message: Packed, context: Context) -> None:
        TaskRun(queued, context, unpack(celery_message)).run()

    if "check" in options:
        load_check(queued.task.name, check := as_check(options["check"]))
        options["check"] = TaskCheck(queued, check)
    handler(
        name=handler_of(queued.task.name, queued.queue),
        on_dead=handler_of(ENDED, queued.queue),
        finishes_when_cancelled=True,  # as in Celery, only `terminate` stops a running task
        **options,
    )(run)


def handler_options(worker: Any, task: Any) -> dict[str, Any]:
    """Return the options of a task's handlers. Raises `HandlerError`."""
    own = getattr(task, OPTIONS, None) or {}
    if not isinstance(own, Mapping) or not own.keys() <= HANDLER_OPTIONS:
        known = ", ".join(sorted(HANDLER_OPTIONS))
        raise HandlerError(f"task {task.name} has {OPTIONS}={own!r:.200}: expected a dict with any of {known}")
    if "@" in task.name:
        raise HandlerError(f"task {task.name} has an @ in its name, which separates task and queue: rename it")
    options = {
        "guarantee": Guarantee.AT_LEAST_ONCE if task.acks_late else Guarantee.AT_MOST_ONCE,
        "max_rate": None if worker.disable_rate_limits else rate(task.rate_limit) or None,
        "recycle_after": worker.max_tasks_per_child or None,
        **own,
    }
    if str(cap := worker.app.conf.worker_concurrency).isdecimal() and int(cap):
        options["limits"] = [*own.get("limits", ()), Limit(WORKER_CONCURRENCY, concurrency=int(cap), scope="node")]
    runs_again = task.reject_on_worker_lost or options["guarantee"] == Guarantee.EXACTLY_ONCE
    rules = {TaskDied: Retry(max_attempts=DEATHS if runs_again else 1), checks.AlreadyMarked: Retry()}
    return options | {"retry": Retry(max_attempts=1, on=rules)}
