"""Handlers whose tasks wait for different reasons."""

from __future__ import annotations

import os
import time
from pathlib import Path

from quorate import Limit, handler

KEPT: list[bytes] = []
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


@handler(concurrency=1)
def leak(gate: str = "") -> None:
    """Keep 320 MB in every run of a worker but its first, or wait until the file `gate` exists."""
    KEPT.append(b"x" * (320 << 20 if KEPT and not gate else 0))
    time.sleep(0.6)  # one heartbeat
    while gate and not Path(gate).exists():
        time.sleep(0.05)
