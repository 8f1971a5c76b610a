"""A long handler that records its process ID and each completion, and a short handler."""

from __future__ import annotations

import os
import time
from pathlib import Path

from quorate.executor import Context, handler
from tests.integration.limits.steered_handlers import leave_effect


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
