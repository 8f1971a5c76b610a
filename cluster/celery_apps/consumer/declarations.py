"""The handlers that `celery worker` declares: a pattern for each queue, and the tasks that have Quorate's options.

They are at-least-once, so that a prefetched message is delivered again if its worker is lost. Acknowledging a task
makes that one attempt at-most-once.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import cache
from typing import Any

from celery import Task

from quorate.cluster.celery_apps.consumer.prefetched import LANE
from quorate.cluster.celery_apps.messages import OPTIONS, REVOCATION, handler_of
from quorate.cluster.values.celery_endings import ENDED
from quorate.cluster.values.workers.handler_patterns import ANY_TASK
from quorate.executor import Guarantee, Handler, HandlerError, Retry, TaskDied
from quorate.executor.internal_api import DEATHS, code_digest, with_code

SUPPORTED = frozenset({"guarantee", "limits", "max_running", "max_rate", "version"})
_PLAIN = Handler(
    name=ANY_TASK,
    lane=LANE,
    guarantee=Guarantee.AT_LEAST_ONCE,
    retry=Retry(max_attempts=1, on={TaskDied: Retry(max_attempts=DEATHS)}),
    finishes_when_cancelled=True,
    returns_none=True,
)


def task_declarations(tasks: Mapping[str, Any]) -> dict[str, Handler]:
    """Return the declarations of the tasks that have options, by name. Raises `HandlerError` with advice."""
    if misnamed := [name for name in tasks if "@" in name]:
        raise HandlerError(f"task {misnamed[0]} has an @ in its name, which separates task and queue: rename it")
    return {name: _declaration(name, task) for name, task in tasks.items() if getattr(task, OPTIONS, None)}


def has_own_strategy(task: Any) -> bool:
    """Return whether a task decides itself how its messages reach the pool, as those of celery-batches do."""
    return bool(task.Strategy != Task.Strategy)


def _declaration(name: str, task: Any) -> Handler:
    options = getattr(task, OPTIONS)
    if not isinstance(options, Mapping):
        raise HandlerError(f"task {name} has {OPTIONS}={options!r:.200}: expected a dict")
    guarantee = options.get("guarantee") or Guarantee.AT_LEAST_ONCE
    unsupported = sorted(map(str, options.keys() - SUPPORTED))
    if guarantee not in (Guarantee.AT_LEAST_ONCE, Guarantee.AT_MOST_ONCE):
        unsupported.insert(0, f"guarantee={guarantee!s:.40}")
    if unsupported:
        raise HandlerError(
            f"task {name} has options that need Quorate's executor ({', '.join(unsupported)}): run this application "
            "with `quorate worker --celery-app APP`, or move the task to a module that only such workers import"
        )
    if has_own_strategy(task) and not task.acks_late:
        raise HandlerError(f"task {name} has its own Strategy, so its {OPTIONS} options hold only with acks_late=True")
    return replace(_PLAIN, name=name, **{**options, "guarantee": Guarantee(guarantee)})


@cache
def application_code(app: Any) -> str:
    """Return the digest of the application's code, as it was when the worker first consumed."""
    return code_digest(task.__module__ for task in app.tasks.values())


def declarations(queues: Iterable[str], tasks: Mapping[str, Handler], code: str = "") -> list[Handler]:
    """Return the handlers for consuming these queues, given the result of `task_declarations` and `application_code`."""
    found = [replace(_PLAIN, name=REVOCATION)]
    for queue in queues:
        ended = handler_of(ENDED, queue)
        found.append(replace(_PLAIN, name=ended, retry=Retry()))
        found.append(replace(_PLAIN, name=ANY_TASK + queue, on_dead=ended))
        found += (replace(each, name=handler_of(name, queue), on_dead=ended) for name, each in tasks.items())
    return [with_code(each, code) for each in found]
