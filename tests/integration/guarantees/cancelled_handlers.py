"""Long-running handlers that honor or ignore cancellation, and record what they did in a folder."""

from __future__ import annotations

import time
from pathlib import Path

from quorate.executor import RetryLater, TaskCancelled, handler

RUNS_S_MAX = 60.0


def _note(folder: str, word: str) -> None:
    with (Path(folder) / "notes").open("a") as notes:
        notes.write(f"{word}\n")


def _until_stopped(folder: str) -> None:
    _note(folder, "began")
    end = time.monotonic() + RUNS_S_MAX
    while time.monotonic() < end and not (Path(folder) / "well").exists():
        time.sleep(0.01)


@handler
def runs(folder: str) -> None:
    """Run until cancelled, and let `TaskCancelled` propagate."""
    try:
        _until_stopped(folder)
    except TaskCancelled:
        _note(folder, "interrupted")
        raise


@handler(lane="cpu-long")
def stubborn(folder: str) -> None:
    """Ignore cancellation."""
    while True:
        try:
            _until_stopped(folder)
            return
        except TaskCancelled:
            continue


@handler
def later(folder: str) -> None:
    _note(folder, "began")
    raise RetryLater(600.0)


def was_paid(folder: str, at_once: bool) -> bool:
    return (Path(folder) / "paid").exists()


@handler(guarantee="exactly-once", check=was_paid, settle_s=0.1)
def pays(folder: str, at_once: bool) -> None:
    """Cause the effect at the start if `at_once`, otherwise at the end."""
    if at_once:
        (Path(folder) / "paid").touch()
    _until_stopped(folder)
    (Path(folder) / "paid").touch()


@handler
def doubled(number: int) -> int:
    if number < 0:
        raise RetryLater(600.0)
    return 2 * number
