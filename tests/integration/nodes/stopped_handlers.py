"""A long handler that records its process ID and each completion, and a short handler."""

from __future__ import annotations

import os
import time
from pathlib import Path

from quorate import Client
from quorate.executor import Context, handler
from tests.integration.limits.steered_handlers import leave_effect
from tests.waiting import until


@handler(lane="io-long")
def long(began: str, ended: str, seconds: float, gate: str = "") -> None:
    """Run for `seconds`, or until the file `gate` exists."""
    Path(began).write_text(str(os.getpid()))
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline and not (gate and Path(gate).exists()):
        time.sleep(0.02)
    with Path(ended).open("a") as file:
        file.write("1")


@handler(lane="io-long")
def brief(folder: str, context: Context) -> None:
    leave_effect(folder, context.key)


@handler(lane="io-long")
def next_step(folder: str) -> None:
    """Once the file `gate` exists, submit a task through this node alone, and wait for it."""
    with (Path(folder) / "runs").open("a") as runs:
        runs.write(f"{os.getpid()}\n")
    until((Path(folder) / "gate").exists, "the gate opens", 60.0)
    os.environ.pop("QUORATE_API", None)
    with Client() as client:
        client.submit(brief, folder).result(60.0)
