"""The task of `bench.ordinary` in Celery, with late acknowledgment, and Redis as its broker and result backend."""

import os

from celery import Celery

from bench.peers.counting import ordinary_task

app = Celery("ordinary", broker=os.environ["BENCH_BROKER"], backend=os.environ["BENCH_BROKER"])
app.conf.task_acks_late = True
submit = app.task(ordinary_task).delay
