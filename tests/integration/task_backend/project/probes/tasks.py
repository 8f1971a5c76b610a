"""Tasks that report how they were run."""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import Any

from django.apps import apps
from reports.tasks import task

from quorate import Retry, RetryLater
from quorate.django_tasks import TaskContext, handler_options


class OutOfStock(Exception):
    pass


@task
def echo(*args: Any, **kwargs: Any) -> Any:
    return [args, kwargs]


@task
def count_by(groups: list[Any]) -> dict[Any, int]:
    return {group: groups.count(group) for group in groups}


@task(backend="on-commit")
@handler_options(max_running=2)
def with_defaults() -> None: ...


@task(takes_context=True)
def describe(context: TaskContext, number: int) -> dict[str, Any]:
    result = context.task_result
    return {
        "id": result.id,
        "key": context.quorate.key,
        "kind": context.quorate.kind,
        "run": [result.status, context.attempt, result.args],
        "using": [result.task.priority, result.task.queue_name, result.backend],
    }


@task(takes_context=True)
async def add_later(context: TaskContext, a: int, b: int) -> list[int]:
    await asyncio.sleep(0)
    return [a + b, context.attempt]


@task
async def count_rows() -> int:
    return await apps.get_model("quorate_outbox.Row").objects.acount()


@task
def fail(item: str) -> None:
    raise OutOfStock(item)


@task(takes_context=True)
@handler_options(retry=Retry(max_attempts=3, base_s=0.01))
def fail_before(context: TaskContext, attempt: int) -> str:
    if context.attempt < attempt:
        raise ConnectionError(f"attempt {context.attempt}")
    return "at last"


@task(takes_context=True)
def postpone(context: TaskContext) -> None:
    if context.attempt == 1:
        raise RetryLater(3600)


@task
@handler_options(retry=Retry(max_attempts=3, base_s=0.01))
def return_badly(how: str) -> Any:
    return object() if how == "object" else "x" * 1_000_000


@task
@handler_options(timeout_s=0.05)
def overrun() -> None:
    time.sleep(60)


def was_paid(order: int) -> bool:
    return order == 1


@task
@handler_options(guarantee="exactly-once", check=was_paid, check_when="always")
def pay(order: int) -> str:
    return "paid now"


@task(takes_context=True)
def crash_once(context: TaskContext) -> None:
    if context.attempt == 1:
        os._exit(1)


@task(takes_context=True)
@handler_options(guarantee="at-most-once")
def crash_at_most_once(context: TaskContext) -> None:
    crash_once.func(context)


@task
def wait_for_file(path: str) -> None:
    while not Path(path).exists():
        time.sleep(0.01)


def undeclared() -> None: ...
