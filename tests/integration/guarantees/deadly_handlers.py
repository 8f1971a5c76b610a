"""Handlers for a node that one of its tasks kills. `folder` holds the node's process ID and one file per finished task."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

from quorate import handler


@handler(lane="cpu-short")
def nothing() -> None: ...


@handler(lane="cpu-short", retry=None)
def innocent(folder: str, number: int) -> None:
    time.sleep(0.1)
    (Path(folder) / f"done-{number}").touch()


@handler(lane="cpu-short")
def kills_its_node(folder: str) -> None:
    while not (Path(folder) / "submitted").exists():  # the submit must get its answer
        time.sleep(0.01)
    while not (Path(folder) / "pid").exists():  # missing just after a restart
        time.sleep(0.01)
    os.kill(int((Path(folder) / "pid").read_text()), signal.SIGKILL)
    time.sleep(60)
