"""The task of `bench.results` in Celery, with Redis as its broker and result backend."""

import os
from collections.abc import Callable

from celery import Celery

app = Celery("results", broker=os.environ["BENCH_BROKER"], backend=os.environ["BENCH_BROKER"])


@app.task
def send(number: int) -> dict[str, object]:
    return {"id": number, "status": "sent"}


def submit(number: int) -> Callable[[], object]:
    return send.delay(number).get
