"""The Django app's task."""

from __future__ import annotations

from django_tasks import task


@task
def echo(order: str, text: str) -> str:
    return text
