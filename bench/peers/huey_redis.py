"""Huey with Redis, which dequeues a task before running it (at-most-once). Runs in its own virtual environment."""

from __future__ import annotations

import os

from huey import RedisHuey

from bench.peers.counting import count_run

huey = RedisHuey("bench", url=os.environ["BENCH_BROKER"], results=False)
submit = huey.task()(count_run)
