"""An imitation of Celery: `from quorate.celery import Celery, shared_task`. See docs/use/celery-imitation.md.

Submodules have the same names as in Celery, for example `from quorate.celery.schedules import crontab`. After
`install_alias()`, or with QUORATE_CELERY_ALIAS=1, this module and its submodules are also importable as `celery`.
"""

from quorate.cluster.celery import states
from quorate.cluster.celery.alias import install_alias
from quorate.cluster.celery.app import Celery
from quorate.cluster.celery.beat.schedules import crontab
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
from quorate.cluster.celery.loading.submodules import add_submodules
from quorate.cluster.celery.results import AsyncResult
from quorate.cluster.celery.running.logs import get_task_logger
from quorate.cluster.celery.shared import current_app, current_task, shared_task, signature, uuid
from quorate.cluster.celery.task import Task
from quorate.cluster.celery.workflows.signatures import Signature, chain, chord, chunks, group, xmap, xstarmap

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
    "install_alias",
    "shared_task",
    "signature",
    "states",
    "uuid",
    "xmap",
    "xstarmap",
]

__version__ = "5.6.0"  # the version of Celery whose API this follows, for libraries that check it

add_submodules(__name__)
