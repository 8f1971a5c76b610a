"""Tells any code in a worker which task it works for."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from quorate.executor.values.task import Task

CURRENT_TASK: ContextVar[Task | None] = ContextVar("quorate_task", default=None)


@contextmanager
def working_for(task: Task) -> Iterator[None]:
    token = CURRENT_TASK.set(task)
    try:
        yield
    finally:
        CURRENT_TASK.reset(token)
