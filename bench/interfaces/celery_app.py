"""The Celery application. Its broker is $QUORATE_API, and its result backend $CELERY_RESULT_BACKEND."""

from __future__ import annotations

from celery import Celery

app = Celery("interfaces", broker="quorate://")


@app.task(name="echo_in_celery")
def echo(order: str, text: str) -> str:
    return text
