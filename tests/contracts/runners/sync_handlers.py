"""The handlers of the contract as plain functions. Every language has the same ones, with the same names and options."""

from __future__ import annotations

import ctypes
import logging
import time
from contextlib import suppress
from pathlib import Path

from quorate.executor import Context, RetryLater, TaskCancelled, TimeLimitExceeded, handler

LIMIT_S = 0.3


def was_paid(said: str) -> bool | None:
    if said == "fail":
        raise OSError("the bank is closed")
    return {"yes": True, "no": False}.get(said)


@handler
def echo(value: object) -> object:
    return value


@handler
def join(left: str, right: str) -> str:
    return f"{left}-{right}"


@handler
def nothing() -> None: ...


@handler
def about(context: Context) -> list[object]:
    return [context.key, context.attempt, context.handler, context.kind]


@handler
def traced(context: Context) -> str:
    return context.trace


@handler
def fail(message: str) -> None:
    raise ValueError(message)


@handler
def come_back(after_s: float) -> None:
    raise RetryLater(after_s)


@handler
def unsendable() -> object:
    return object()


@handler
def swell(size_bytes: int) -> bytes:
    return bytes(size_bytes)


@handler
def crash() -> None:
    ctypes.string_at(0)


@handler
def wait(started: str, go: str) -> None:
    _wait(started, go)


@handler(max_running=1)
def alone(started: str, go: str, ballast: str = "") -> None:
    _wait(started, go)


@handler(timeout_s=LIMIT_S)
def limited() -> None:
    _sleep()


@handler(timeout_s=LIMIT_S)
def finish() -> str:
    try:
        _sleep()
    except TimeLimitExceeded:
        return "finished"
    return "never told"


@handler(timeout_s=LIMIT_S)
def deaf(started: str, go: str) -> None:
    _wait_deaf(started, go)


@handler
def stubborn(started: str, go: str) -> None:
    _wait_deaf(started, go)


@handler
def look_up(context: Context, started: str) -> None:
    # The test cancels as soon as the file exists. The flag is set before the exception arrives, so wait for both.
    with suppress(TaskCancelled):
        Path(started).touch()
        _sleep()
    if context.cancelled:
        Path(f"{started}.stopped").touch()


@handler
def report(context: Context, go: str) -> None:
    context.progress(1, 3, "one of three")
    while not Path(go).exists():
        time.sleep(0.002)


@handler
def speak(context: Context, text: str) -> None:
    print("printed", text)
    context.logger.info("logged %s", text)
    logging.getLogger("shop").info("not kept: below the level of its logger")


@handler
def burn(for_ms: int) -> int:
    end_s = time.thread_time() + for_ms / 1000
    while time.thread_time() < end_s:
        pass
    return for_ms


@handler(guarantee="exactly-once", check=was_paid, settle_s=0.1)
def pay(said: str) -> None: ...


@handler
def nap(for_ms: int) -> int:
    time.sleep(for_ms / 1000)
    return for_ms


def _sleep() -> None:
    """In steps: in a thread no exception gets into the middle of one."""
    for _ in range(6_000):
        time.sleep(0.01)


def _wait(started: str, go: str) -> None:
    Path(started).touch()
    while not Path(go).exists():
        time.sleep(0.002)


def _wait_deaf(started: str, go: str) -> None:
    """Wait until `go` exists. The interrupt can arrive at any line, so the whole wait is inside the block."""
    while True:
        with suppress(TaskCancelled, TimeLimitExceeded):
            Path(started).touch()
            while not Path(go).exists():
                time.sleep(0.01)
            break
    Path(f"{started}.ended").touch()
