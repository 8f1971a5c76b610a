"""Celery with Redis and late acknowledgment, which matches Quorate's guarantee. Runs in its own virtual environment."""

from __future__ import annotations

import os

from celery import Celery

from bench.peers.counting import count_run

app = Celery("bench.peers.celery_acks_late", broker=os.environ["BENCH_BROKER"])
app.conf.update(
    task_acks_late=True,
    task_ignore_result=True,
    worker_hijack_root_logger=False,
    broker_connection_retry_on_startup=True,
)
submit = app.task(count_run, name="count_run").delay
