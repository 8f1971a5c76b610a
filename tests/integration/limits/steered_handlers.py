"""Handlers for the tests of limits and pauses. Most record each run in a file; some block until a file exists."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from quorate.executor import Context, handler


def leave_effect(folder: str, key: int) -> None:
    """Append one line to this key's file, in a single write."""
    descriptor = os.open(Path(folder) / str(key), os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    os.write(descriptor, b"x\n")
    os.close(descriptor)


@handler
def held(folder: str, context: Context) -> None:
    leave_effect(folder, context.key)


@handler
def free(folder: str, context: Context) -> None:
    leave_effect(folder, context.key)


@handler(lane="io-short")
def elsewhere(folder: str, context: Context) -> None:
    leave_effect(folder, context.key)


@handler
def told(gate: str, context: Context) -> str:
    """Print, log and report progress, then wait until `gate` exists."""
    print("printed by", context.key)
    context.logger.warning("logged by %d", context.key)
    context.progress(3, 10, "reading")
    while not Path(gate).exists():
        time.sleep(0.01)
    return "ended"


@handler(lane="io-short")
def gated(folder: str, gate: str, context: Context) -> None:
    """Record the effect, then wait until `gate` exists."""
    leave_effect(folder, context.key)
    while not Path(gate).exists():
        time.sleep(0.01)


@handler
def turns_out_long(gate: str) -> None:
    while not Path(gate).exists():
        time.sleep(0.01)


@handler(lane="cpu-long")
def takes_long(s: float) -> None:
    time.sleep(s)


@contextmanager
def counted(folder: str) -> Iterator[None]:
    """Record how many tasks are running now, including this one. Killed processes are not counted."""
    own = Path(folder) / f"running-{os.getpid()}"
    own.touch()
    pids = [name.partition("-")[2] for name in os.listdir(folder) if name.startswith("running-")]
    alive = sum(Path("/proc", pid).exists() for pid in pids)
    with (Path(folder) / "counts").open("a") as counts:
        counts.write(f"{alive}\n")
    yield
    own.unlink()


@handler
def together(folder: str) -> None:
    with counted(folder):
        time.sleep(0.03)


@handler(lane="io-short")
def together_until(folder: str, gate: str) -> None:
    """Run until `gate` exists. Its lane has slots for other tasks meanwhile, even on a node with one worker."""
    with counted(folder):
        time.sleep(0.03)
        while not Path(gate).exists():
            time.sleep(0.01)


@handler(max_running=4)  # keeps a flood waiting, instead of starting 64 processes on each node
def fetch(page: int) -> None:
    time.sleep(0.2)


@handler
def ages(gate: str) -> None:
    """Only one test uses this handler, so no run of it has been measured."""
    turns_out_long(gate)
