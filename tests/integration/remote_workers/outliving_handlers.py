"""Handlers for a remote worker that stays alive when its node is gone. All runs are logged in the file `runs`."""

from __future__ import annotations

import contextlib
import os
import time
from pathlib import Path

from quorate.executor import Context, handler


@handler(lane="io-long")
def step(folder: str, number: int, context: Context) -> None:
    """Log a line. The first run of step 0 keeps doing so until its process is killed."""
    is_endless = (number, context.attempt) == (0, 1)
    while True:
        with contextlib.suppress(BaseException):
            with open(Path(folder) / "runs", "a") as runs:
                runs.write(f"{number}.{context.attempt}:{os.getpid()}\n")
            if not is_endless:
                return
            time.sleep(0.02)
