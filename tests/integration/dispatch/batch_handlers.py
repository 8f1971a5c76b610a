"""Batch handlers for tests. Each task's arguments are a log file and what to do, and each call adds a line to the log."""

from __future__ import annotations

import asyncio
import json
import os
import time
from pathlib import Path

from quorate import Batch, Call, Context, Retry, RetryLater, TaskCancelled, handler
from quorate.executor import encode_arguments

SIZE = 9
FULL = Batch(size=SIZE, wait_s=60.0)  # starts only when it is full
TWICE = Retry(max_attempts=2, base_s=0.01)


def calls_in(log: Path) -> list[list[int]]:
    """Return the keys of each call so far."""
    return [json.loads(line) for line in log.read_text().split("\n")[:-1]] if log.exists() else []


def append(path: str, keys: list[int]) -> None:
    with open(path, "a") as file:
        file.write(json.dumps(keys) + "\n")


def act(calls: list[Call]) -> list[object]:
    log, deeds = calls[0].args[0], [call.args[1] for call in calls]
    append(log, [call.key for call in calls])
    append(f"{log}.effects", [call.key for call in calls if call.args[1] == "effect"])
    if "raise" in deeds:
        raise ValueError("poison")
    if "crash" in deeds:
        os._exit(7)
    if "later" in deeds and calls[0].context.attempt == 1:
        raise RetryLater(0.0)
    if "replace" in deeds:
        raise later_with(log, "ok")
    while "hang" in deeds:
        time.sleep(0.005)
    while "deaf" in deeds:
        try:
            time.sleep(60)
        except BaseException:
            continue
    return [result(call) for call in calls if call.args[1] != "omit"]


def later_with(*args: object) -> RetryLater:
    later = RetryLater(0.0)
    later.next_arguments = encode_arguments(args, {})
    return later


def result(call: Call) -> object:
    if call.args[1] == "watch":
        while not call.context.cancelled:
            time.sleep(0.005)
        return TaskCancelled()
    if call.args[1] == "print":
        print("said aloud")
    return TypeError("rejected") if call.args[1] == "reject" else [call.key, call.args[1], dict(call.kwargs)]


def has_effect(log: str, deed: str, context: Context) -> bool:
    return any(context.key in keys for keys in calls_in(Path(f"{log}.effects")))


@handler(batch=FULL, retry=TWICE)
def batched(calls: list[Call]) -> list[object]:
    return act(calls)


@handler(batch=FULL, timeout_s=1.0)
def batched_limited(calls: list[Call]) -> list[object]:
    return act(calls)


@handler(batch=FULL, retry=TWICE)
async def batched_async(calls: list[Call]) -> list[object]:
    await asyncio.sleep(0)
    return act(calls)


@handler(batch=FULL, timeout_s=0.2)
async def batched_async_limited(calls: list[Call]) -> None:
    await asyncio.sleep(600)


@handler(batch=FULL, guarantee="at-most-once")
def batched_at_most_once(calls: list[Call]) -> list[object]:
    return act(calls)


@handler(batch=FULL, retry=TWICE, guarantee="exactly-once", check=has_effect, settle_s=0.01)
def batched_exactly_once(calls: list[Call]) -> list[object]:
    return act(calls)


@handler(batch=Batch(size=SIZE, wait_s=0.05), retry=TWICE)
def batched_soon(calls: list[Call]) -> None:
    act(calls)


@handler(batch=Batch(size=SIZE, wait_s=0.05), retry=Retry(max_attempts=1000, base_s=0.01, cap_s=0.1))
def batched_with_database(calls: list[Call]) -> None:
    act(calls)
    if not Path(f"{calls[0].args[0]}.up").exists():
        raise ConnectionError("the database is down")


@handler(batch=Batch(size=500, wait_s=60.0), lane="cpu-long")
def batched_large(calls: list[Call]) -> None:
    act(calls)


@handler(batch=Batch(size=50, wait_s=60.0))
def batched_growing(calls: list[Call]) -> list[RetryLater]:
    return [later_with(bytes(800_000))] * len(calls)


@handler(lane="cpu-long")
def unbatched() -> str:
    return "unbatched"
