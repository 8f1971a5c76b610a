"""A Celery-compatible API: `from quorate.celery import Celery, shared_task`. See docs/use/celery.md.

Submodules have the same names as in Celery, for example `from quorate.celery.schedules import crontab`.
"""

import sys

from quorate.cluster.celery import app, canvas, exceptions, logs, results, schedules, shared, signals, states, task
from quorate.cluster.celery.app import Celery
from quorate.cluster.celery.canvas import Signature, chain, chord, chunks, group
from quorate.cluster.celery.differences import CeleryDifference
from quorate.cluster.celery.exceptions import (
    Ignore,
    MaxRetriesExceededError,
    Reject,
    Retry,
    SoftTimeLimitExceeded,
    TaskRevokedError,
    TimeoutError,
)
from quorate.cluster.celery.logs import get_task_logger
from quorate.cluster.celery.results import AsyncResult
from quorate.cluster.celery.schedules import crontab
from quorate.cluster.celery.shared import current_app, current_task, shared_task, signature, uuid
from quorate.cluster.celery.task import Task

__all__ = [
    "AsyncResult",
    "Celery",
    "CeleryDifference",
    "Ignore",
    "MaxRetriesExceededError",
    "Reject",
    "Retry",
    "Signature",
    "SoftTimeLimitExceeded",
    "Task",
    "TaskRevokedError",
    "TimeoutError",
    "chain",
    "chord",
    "chunks",
    "crontab",
    "current_app",
    "current_task",
    "get_task_logger",
    "group",
    "shared_task",
    "signature",
    "states",
    "uuid",
]

for _name, _module in {
    "app": app,
    "app.task": task,
    "canvas": canvas,
    "exceptions": exceptions,
    "result": results,
    "schedules": schedules,
    "signals": signals,
    "states": states,
    "utils": shared,
    "utils.log": logs,
}.items():
    sys.modules[f"{__name__}.{_name}"] = _module
result, utils = results, shared  # for `from quorate.celery import result`
