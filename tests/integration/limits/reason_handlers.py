"""Handlers whose tasks wait for different reasons."""

from __future__ import annotations

import os
from pathlib import Path

from quorate import Limit, handler

BROKEN = "QUORATE_TEST_BROKEN"  # names a file; while it exists, the workers of `embed` cannot start


@handler(max_rate=0.001)
def paced() -> None: ...


@handler(limits=[Limit("customer-calls", rate=30, per="hour", scope="tenant")])
def call() -> None: ...


def load_model() -> None:
    if Path(os.environ[BROKEN]).exists():
        raise OSError("the model file is damaged")


@handler(concurrency=1, setup=load_model, recycle_after=1)
def embed() -> None: ...
