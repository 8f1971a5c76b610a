"""The handlers of the tests of task logs."""

import asyncio
import os
import signal
import time
from pathlib import Path

from quorate import Batch, Call, Context, Retry, RetryLater, handler

POLL_S = 0.005
MARKUP = "<img src=x onerror=alert(1)>\x1b[2J\n\nevent: complete\n"


def _tell(context: Context) -> None:
    print("first")
    context.progress(1, 2, "half")
    context.emit({"word": "hello"})
    context.logger.info("logged")
    context.emit(None)
    context.progress(2, 2)


@handler
def tell(context: Context) -> None:
    _tell(context)


@handler(threads=True, lane="io-short")
def tell_in_thread(context: Context) -> None:
    _tell(context)


@handler
async def tell_in_loop(context: Context) -> None:
    _tell(context)


@handler(batch=Batch(size=4, wait_s=0.0))
def tell_in_batch(calls: list[Call]) -> None:
    _tell(calls[0].context)


@handler
def silent() -> int:
    return 1


@handler
def markup(context: Context, gate: str) -> None:
    print(MARKUP)
    context.emit(MARKUP)
    while not Path(gate).exists():
        time.sleep(POLL_S)
    context.emit("last")


@handler
async def emit_numbers(context: Context, gate: str) -> int:
    """Emit consecutive numbers until the file `gate` exists, and return how many."""
    number = 0
    while not number or not Path(gate).exists():
        context.emit(number)
        number += 1
        await asyncio.sleep(POLL_S)
    return number


@handler
def pay_at_second_try(context: Context, after_s: float = 0.0, success: str = "PAID\n") -> str:
    if context.attempt == 1:
        print("FAILED")
        raise RetryLater(after_s)
    print(success, end="")
    return "paid"


@handler
def flood(context: Context) -> None:
    print("start")
    for _ in range(12):
        print(" " * 100_000)
    context.emit("still here")
    print("finish")


@handler(retry=Retry(max_attempts=1))
def log_and_crash(gate: str) -> None:
    print("last words\n", end="")  # one write, because the last moments before a kill can be lost
    while not Path(gate).exists():
        time.sleep(POLL_S)
    os.kill(os.getpid(), signal.SIGKILL)


@handler(retry=Retry(max_attempts=1))
def emit_badly(context: Context, size: int) -> None:
    context.emit(bytes(size) if size else object())
