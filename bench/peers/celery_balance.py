"""Celery for `bench.balance`, with late acknowledgment and a prefetch of one, as recommended for long tasks.

As a program, this module submits one task per line of standard input. A line is a JSON array of the task's arguments.
"""

from __future__ import annotations

import json
import sys

from bench.handlers.work import occupy
from bench.peers.celery_acks_late import app

app.conf.update(worker_prefetch_multiplier=1)
task = app.task(occupy, name="occupy")

if __name__ == "__main__":
    for line in sys.stdin:
        task.delay(*json.loads(line))
